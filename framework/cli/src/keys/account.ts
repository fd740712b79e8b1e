import * as z from "zod"

/** The account of the project that renders the servers. */
export const OWN_ACCOUNT = "LOCKSTEP"

/** The subject on which processes ask for the servers' settings, and the system subject that answers. */
export const SETTINGS = { asked: "lockstep.settings", served: "$SYS.REQ.SERVER.PING.JSZ" }
/** The export that the system account needs for {@link SETTINGS}. */
export const SETTINGS_EXPORT = { service: SETTINGS.served, response_type: "stream" }

const subjects = z
  .array(z.string().regex(/^[\w$*>.-]+$/))
  .min(1)
  .readonly()

/** What `lockstep permissions --format json` prints, and what a manifest's `guests` name. */
export const AccountSchema = z.object({
  format: z.literal(1),
  account: z.string().regex(/^[\w-]+$/),
  login: z.enum(["key", "creds", "password", "certificate"]),
  /** Whether the account must import {@link SETTINGS}. */
  importsSettings: z.boolean(),
  users: z.array(
    z.object({
      holder: z.string(),
      user: z.string(),
      /** The public keys that log in as this user. Empty unless `login` is `key`. */
      nkeys: z.array(z.string().regex(/^U[A-Z2-7]{55}$/)).readonly(),
      publish: subjects,
      subscribe: subjects,
    }),
  ),
})

/** One project's NATS account. It contains no secrets. */
export type Account = z.output<typeof AccountSchema>

/** Returns an account's section of a nats-server configuration. A password is a `$VARIABLE`. */
export function accountConfigOf({ login, importsSettings, users }: Account, systemAccount: string): object {
  const imports = [{ service: { account: systemAccount, subject: SETTINGS.served }, to: SETTINGS.asked }]
  return {
    jetstream: "enabled",
    ...(importsSettings && { imports }),
    users: users.flatMap(({ user, nkeys, publish, subscribe }): ReadonlyArray<object> => {
      const permissions = { publish: { allow: publish }, subscribe: { allow: subscribe } }
      if (login === "key") return nkeys.map((nkey) => ({ nkey, permissions }))
      const password = `$PASSWORD_${user.toUpperCase().replaceAll(/\W/g, "_")}`
      return [{ user, ...(login === "password" && { password }), permissions }]
    }),
  }
}
