import { nkeys } from "@nats-io/transport-node"
import type { Account } from "../src/keys/account.ts"

type KeyPair = ReturnType<typeof nkeys.createUser>

const UNLIMITED = { subs: -1, data: -1, payload: -1 }
const ACCOUNT_LIMITS = { ...UNLIMITED, imports: -1, exports: -1, wildcards: true, conn: -1, leaf: -1 }
const JETSTREAM_LIMITS = { mem_storage: -1, disk_storage: -1, streams: -1, consumer: -1 }

/** The administrator of a NATS cluster in operator mode, with one account for applications. */
export class JwtOperator {
  readonly #account = nkeys.createAccount()
  /** The lines that put a nats-server into operator mode. */
  readonly config: string

  constructor() {
    const [operator, system] = [nkeys.createOperator(), nkeys.createAccount()]
    const accountJwt = (account: KeyPair, limits: object): string =>
      `${account.getPublicKey()}: ${jwtOf(operator, account, { type: "account", limits })}`
    this.config = `operator: ${jwtOf(operator, operator, { type: "operator" })}
      system_account: ${system.getPublicKey()}
      resolver: MEMORY
      resolver_preload {
        ${accountJwt(system, ACCOUNT_LIMITS)}
        ${accountJwt(this.#account, { ...ACCOUNT_LIMITS, ...JETSTREAM_LIMITS })}
      }`
  }

  /** Returns the `.creds` file of a new user, as `nsc` writes it. `exp` is in seconds since 1970. */
  issue(
    { publish, subscribe }: Pick<Account["users"][number], "publish" | "subscribe">,
    exp?: number,
  ): string {
    const user = nkeys.createUser()
    const claims = { type: "user", ...UNLIMITED, pub: { allow: publish }, sub: { allow: subscribe } }
    return `-----BEGIN NATS USER JWT-----
${jwtOf(this.#account, user, claims, exp)}
------END NATS USER JWT------

************************* IMPORTANT *************************
NKEY Seed printed below can be used to sign and prove identity.

-----BEGIN USER NKEY SEED-----
${Buffer.from(user.getSeed()).toString()}
------END USER NKEY SEED------
`
  }
}

function jwtOf(issuer: KeyPair, subject: KeyPair, claims: object, exp?: number): string {
  const [iss, sub] = [issuer.getPublicKey(), subject.getPublicKey()]
  const signed = [
    { typ: "JWT", alg: "ed25519-nkey" },
    { jti: sub, iat: 1, exp, iss, sub, nats: { ...claims, version: 2 } },
  ]
    .map((part) => Buffer.from(JSON.stringify(part)).toString("base64url"))
    .join(".")
  return `${signed}.${Buffer.from(issuer.sign(Buffer.from(signed))).toString("base64url")}`
}
