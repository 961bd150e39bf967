Connection and token failures:
  clock: The two machines' clocks differ too much.
  master_expired: The master's certificate has expired.
  other_host: The master's certificate is for another address.
  foreign_master: The master belongs to another cluster.
  own_expired: Your certificate has expired.
  own_foreign: Your certificate is from another cluster or a replaced CA.
  no_tls_there: The master does not use TLS.
  no_tls: The cluster requires TLS.
  no_certificate: The cluster requires a client certificate.
  other_role: The certificate is for another role.
  other_machine: The certificate belongs to another machine.
  removed_master: The master was removed from the cluster.
  barred: The machine's access was revoked.
  removed: The user was removed.
  removed_before: The certificate was revoked or belongs to a removed user of the same name.
  signed_out: The user was signed out or has a new password.
  own_authority: The cluster uses an external CA and issues no certificates.
  no_token: The value is not a Titan token.
  token_cut: The token is truncated or mistyped.
  token_for_programs: An API token was used as a join token.
  token_for_other_role: The join token is for another role.
  token_of_other_cluster: The token belongs to another cluster.
  token_unknown: The token is unknown or revoked.
  token_expired: The token has expired.
  token_used_up: The token has no uses left.
