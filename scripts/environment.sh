# Functions and variables for the scripts launch, dayfly and test. They include this file; do not run it.
#
# It sets `root` (the folder of the repository) and `python` (the Python in .venv). The function `prepare`
# checks that all packages are installed, which takes about 30 ms. If not, environment.py installs them.

umask 022
self=$(readlink -f -- "$0" 2>/dev/null) || self=$0
root=$(CDPATH='' cd -- "$(dirname -- "$self")/.." && pwd -P) || exit 1
python=$root/.venv/bin/python

# Print the name of the first Python that is new enough. If the user has set $PYTHON, try only that one.
# That of .venv comes last, for cron, whose PATH may lack the user's Python.
find_python() {
    [ -n "${PYTHON:-}" ] && set -- "$PYTHON" || set -- python3 python3.15 "$python"
    seen=
    for candidate in "$@"; do
        version=$("$candidate" -c 'import sys; print("%d.%d.%d" % sys.version_info[:3])' 2>/dev/null) || continue
        case $version in
            3.[0-9].* | 3.1[0-4].* | [0-2].*) seen="$seen $candidate is $version;" ;;
            *)
                printf '%s\n' "$candidate"
                return
                ;;
        esac
    done
    printf 'Dayfly needs Python 3.15 or newer; looked for %s; found:%s\n' "$*" "${seen:- none}" >&2
    printf 'Install it, as with `uv python install 3.15`, or name one: PYTHON=/path/to/python3.15 %s\n' "$0" >&2
    return 1
}

# prepare runtime|dev|heavy: install the packages for running Dayfly, for the quick tests or for all tests.
prepare() {
    if [ -z "${PYTHON:-}" ] && [ -x "$python" ] &&
        "$python" -I -S "$root/scripts/environment.py" check "$1" 2>/dev/null; then
        return
    fi
    found=$(find_python) || exit 1
    "$found" -I "$root/scripts/environment.py" "$1" || exit 1
}

# Run `dayfly` from any folder. Because of -P, Python does not import files from the current folder.
run_dayfly() {
    PYTHONPATH=$root${PYTHONPATH:+:$PYTHONPATH} exec "$python" -P -m dayfly "$@"
}
