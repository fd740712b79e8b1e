import * as z from "zod"

const HOLDER = "{holder}"

/** The manifest's `existingCluster` section. */
export const ExistingClusterSchema = z
  .strictObject({
    login: z
      .enum(["key", "creds", "password", "certificate"], "must be key, creds, password or certificate")
      .default("key")
      .describe("How processes log in. Their keys sign messages in every case."),
    user: z
      .string()
      .regex(/^[\w@=,.+:/ {}-]+$/, "must contain only letters, digits, spaces and _ @ = , . + : / -")
      .refine(
        (pattern) => pattern.includes(HOLDER),
        `must contain ${HOLDER}: processes that share a user could vote in each other's name`,
      )
      .optional()
      .describe(`Pattern of the user names. Default: <group>-${HOLDER}, such as bank-replica-r0.`),
    account: z
      .string()
      .regex(/^[A-Za-z][\w-]*$/, "must contain only letters, digits, _ and -, starting with a letter")
      .optional()
      .describe("Name of the NATS account that `lockstep permissions` prints. Default: LOCKSTEP_<group>."),
    domain: z
      .string()
      .regex(/^[\w-]+$/, "must contain only letters, digits, _ and -")
      .optional()
      .describe("JetStream domain that stores the logs."),
    tls: z
      .enum(["on", "off", "handshake-first"], "must be on, off or handshake-first")
      .optional()
      .describe("Default: on, unless all servers are on loopback addresses and no CA is set."),
    clientCertificates: z
      .enum(["required", "none"], "must be required or none")
      .default("none")
      .describe("Whether the servers require a client certificate in addition to the login."),
    accept: z
      .array(
        z.enum(
          ["sync-interval", "unverified-sync-interval", "old-server"],
          "must be sync-interval, unverified-sync-interval or old-server",
        ),
      )
      .default([])
      .describe("Unsafe settings of the cluster that you accept."),
  })
  .describe("Set this if someone else runs the servers in `log.servers`.")
