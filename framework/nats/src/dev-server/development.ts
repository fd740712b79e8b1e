/**
 * The nats-server configuration for development. A copy of infra/nats/development.conf, which is not in the
 * published package; a test checks that the two match.
 */
export const DEVELOPMENT_CONFIG = `# One nats-server for a developer's machine, for \`npm start\` and for tests. Entries are on the disk before they are
# acknowledged; there is one copy of them. Start it by hand with
#   nats-server -c infra/nats/development.conf -p 4222 -sd ./store
# (\`startServer\` of @lockstep/nats does the same, with a free port and a temporary folder.)
host: "127.0.0.1"

jetstream {
  # The default, two minutes, loses acknowledged entries at a power failure.
  sync_interval: always
  # The default, three quarters of what is free on the disk, refuses a log that may grow larger than that, however little is in it.
  max_file_store: 1TB
}

max_payload: 1MB

# The default closes the connection of somebody behind a slow line, who is still reading after 10 s, and what he asked for begins anew.
write_timeout: retry

# Lets replicas read how the servers write to disk, so that they can refuse to start on unsafe settings.
accounts {
  SYS {
    exports: [{ service: "$SYS.REQ.SERVER.PING.JSZ", response_type: stream }]
  }
  LOCKSTEP {
    jetstream: enabled
    users: [{ user: lockstep, password: lockstep }]
    imports: [
      { service: { account: SYS, subject: "$SYS.REQ.SERVER.PING.JSZ" }, to: "lockstep.settings" }
    ]
  }
}
system_account: SYS
no_auth_user: lockstep
`
