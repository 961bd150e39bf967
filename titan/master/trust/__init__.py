"""TLS certificates, logins, and the rotation of the certificate authority."""
