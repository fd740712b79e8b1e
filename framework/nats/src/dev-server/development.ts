/** The name of a server or a cluster on which replicas default to development. */
export const DEVELOPMENT_SERVER_NAME = "lockstep-development"

/**
 * The nats-server configuration for development. A copy of infra/nats/development.conf, so that it also works
 * in a bundle; a test checks that the two match.
 */
export const DEVELOPMENT_CONFIG = `# A single nats-server for development and tests. It writes each entry to disk before acknowledging it, and keeps
# one copy. To start it by hand:
#   nats-server -c infra/nats/development.conf -p 4222 -sd ./store
# \`startServer\` from "lockstep/develop" does the same, with a free port and a temporary folder.
host: "127.0.0.1"

# Replicas that connect to a server of this name skip the safety checks of production.
server_name: lockstep-development

jetstream {
  # With the default of two minutes, a power failure loses acknowledged entries.
  sync_interval: always
  # The default, 75 % of the free disk space, rejects any log with a larger size limit, even an empty one.
  max_file_store: 1TB
}

max_payload: 1MB

# By default the server disconnects a client on a slow link if a write to it takes 10 s, which restarts the transfer.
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
