# Start Kubernetes and the registry registry.example on a server of servers.py, which has the address 10.0.0.1.
# Its cgroups have no controllers, so pods run without limits.
state=/var/lib/containers/kubernetes # not on the overlay, because the runtime mounts overlays of its own
mkdir -p $state ~/.kube /etc/cni/net.d
cd $state
start() { systemd-run --quiet --same-dir --unit "test-$1" -p Restart=always -p StartLimitIntervalSec=0 "$@"; }

echo 127.0.0.1 registry.example >>/etc/hosts
echo nameserver 127.0.0.1 >/etc/resolv.conf
echo 'registry = [{location = "registry.example", insecure = true}]' >/etc/containers/registries.conf
echo "{version: 0.1, http: {addr: ':80'}, storage: {filesystem: {rootdirectory: $state/registry}}}" >registry.yaml
start docker-registry serve registry.yaml

echo secret,admin,admin,system:masters >tokens
openssl genrsa -out accounts.key
start etcd
start kube-apiserver --etcd-servers http://127.0.0.1:2379 --cert-dir . --token-auth-file tokens \
    --service-cluster-ip-range 10.96.0.0/24 --service-account-issuer test \
    --service-account-key-file accounts.key --service-account-signing-key-file accounts.key
kubectl config set-cluster test --server https://127.0.0.1:6443 --insecure-skip-tls-verify
kubectl config set-credentials admin --token secret
kubectl config set-context test --cluster test --user admin
kubectl config use-context test
until kubectl get --raw /readyz; do sleep 1; done
config=~/.kube/config
start kube-controller-manager --kubeconfig $config --leader-elect=false --root-ca-file apiserver.crt
start kube-scheduler --kubeconfig $config --leader-elect=false
start kube-proxy --kubeconfig $config --proxy-mode nftables --conntrack-max-per-core 0 --oom-score-adj 0 --masquerade-all
printf '.:53 {\nkubernetes cluster.local {\nkubeconfig %s test\n}\n}\n' $config >Corefile
start coredns

printf 'FROM dayfly\nENTRYPOINT ["sleep", "infinity"]\n' | docker build -t registry.example/pause -
docker push registry.example/pause
cat >/etc/cni/net.d/10-pods.conflist <<END
{"cniVersion": "1.0.0", "name": "pods", "plugins": [
  {"type": "ptp", "ipam": {"type": "host-local", "subnet": "10.1.0.0/24", "routes": [{"dst": "0.0.0.0/0"}]}}]}
END
cat >containerd.toml <<END
version = 2
root = "$state/containerd"
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "registry.example/pause"
disable_cgroup = true
disable_apparmor = true
restrict_oom_score_adj = true
cni.bin_dir = "/usr/lib/cni"
registry.mirrors."registry.example".endpoint = ["http://registry.example"]
END
start containerd --config containerd.toml
cat >kubelet.yaml <<END
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
authentication: {anonymous: {enabled: true}, webhook: {enabled: false}}
authorization: {mode: AlwaysAllow}
clusterDNS: [10.0.0.1]
clusterDomain: cluster.local
cgroupsPerQOS: false
enforceNodeAllocatable: []
failSwapOn: false
localStorageCapacityIsolation: false
END
# The kubelet insists on writing these settings. It gets plain files, so that the real kernel keeps its own.
for setting in vm/overcommit_memory vm/panic_on_oom kernel/panic kernel/panic_on_oops kernel/keys/root_max{keys,bytes}; do
    cat /proc/sys/$setting >${setting##*/}
    mount --bind ${setting##*/} /proc/sys/$setting
done
ln -s null /dev/kmsg
start kubelet --config kubelet.yaml --kubeconfig $config --root-dir $state/kubelet --node-ip 10.0.0.1

# No provisioner makes disks here, so there are four from the start.
for n in 0 1 2 3; do
    install -d -o 65532 disk$n
    kubectl apply -f - <<END
{"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": "disk$n"},
 "spec": {"capacity": {"storage": "2Gi"}, "accessModes": ["ReadWriteOnce"], "hostPath": {"path": "$state/disk$n"}}}
END
done
