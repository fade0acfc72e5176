"""Java's own `HttpClient` and its WebSocket work with their defaults, and repeat no request."""

import json

import pytest

from tests.api.nodes import lone_node
from tests.foreign import java

CLIENT = r"""
import java.io.FileInputStream;
import java.net.URI;
import java.net.http.*;
import java.security.KeyStore;
import java.security.cert.CertificateFactory;
import java.util.concurrent.*;
import javax.net.ssl.*;

class Main {
    static final String SUBSCRIBE = "{\"op\": \"subscribe\", \"since\": \"all\"}";

    public static void main(String[] args) throws Exception {
        var client = HttpClient.newBuilder().sslContext(trusting(args)).build();
        var paths = new String[] {"/v1/ws", "/websocket", "/java/ws"};
        var heard = new LinkedBlockingQueue<String>();
        for (var path : paths) {
            var listener = new WebSocket.Listener() {
                String message = "";

                public CompletionStage<?> onText(WebSocket socket, CharSequence part, boolean last) {
                    message += part;
                    if (last && message.contains("21.5 °C")) heard.add(path);
                    if (last) message = "";
                    socket.request(1);
                    return null;
                }
            };
            var url = URI.create(args[0].replace("http", "ws") + path);
            var socket = client.newWebSocketBuilder().buildAsync(url, listener).join();
            if (path.equals("/v1/ws")) socket.sendText(SUBSCRIBE, true).join();
        }
        var text = HttpResponse.BodyHandlers.ofString();
        var record = HttpRequest.newBuilder(URI.create(args[0] + "/v1/records/java/1"));
        var post = record.copy().PUT(HttpRequest.BodyPublishers.ofString("21.5 °C")).build();
        System.out.println(client.send(post, text).statusCode());
        System.out.println(client.send(record.build(), text).body().strip());
        for (var path : paths) System.out.println(heard.poll(30, TimeUnit.SECONDS));
    }

    static SSLContext trusting(String[] args) throws Exception {
        if (args.length == 1) return SSLContext.getDefault();
        var store = KeyStore.getInstance("PKCS12");
        store.load(null, null);
        var file = new FileInputStream(args[1]);
        store.setCertificateEntry("node", CertificateFactory.getInstance("X.509").generateCertificate(file));
        var trust = TrustManagerFactory.getInstance("PKIX");
        trust.init(store);
        var context = SSLContext.getInstance("TLS");
        context.init(null, trust.getTrustManagers(), null);
        return context;
    }
}
"""


@pytest.mark.heavy
@pytest.mark.also_https
def test_java_posts_gets_and_hears_a_record_on_each_websocket():
    with lone_node() as node:
        node.wait_ready()
        status, record, *paths = java(CLIENT, node.url, *([node.ca] if node.ca else [])).splitlines()
    assert (status, json.loads(record)["raw"]) == ("201", "21.5 °C")
    assert sorted(paths) == ["/java/ws", "/v1/ws", "/websocket"]
