"""Say why a server's certificate is not trusted."""

import ssl

# Python verifies strictly by RFC 5280, so it refuses certificates that curl accepts.
# The keys are OpenSSL's X509_V_ERR codes.
_FIXES = {
    85: "issue it again with -addext authorityKeyIdentifier=keyid",
    86: "make the authority again with -addext subjectKeyIdentifier=hash",
    89: "make the authority again with -addext basicConstraints=critical,CA:TRUE",
    92: "make the authority again with -addext keyUsage=critical,keyCertSign",
}


def why_untrusted(error: ssl.SSLCertVerificationError) -> str:
    """Return OpenSSL's reason, and for a missing extension the option of `openssl req` that adds it."""
    fix = _FIXES.get(error.verify_code)
    if fix is None:
        return error.verify_message
    return f"{error.verify_message}; in `openssl req`, {fix}"
