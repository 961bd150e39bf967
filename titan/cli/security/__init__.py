"""Commands for authentication and permissions: users, tokens, sign-in, the CA and the audit log."""
