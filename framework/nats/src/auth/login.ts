import { sign } from "node:crypto"
import { readFileSync } from "node:fs"
import { getCACertificates } from "node:tls"
import {
  type Authenticator,
  type ConnectionOptions,
  credsAuthenticator,
  usernamePasswordAuthenticator,
} from "@nats-io/transport-node"
import { inboxPrefixOf, type NatsKey, parseKey } from "./key.ts"

/**
 * NATS credentials: a key, a `.creds` file, or a user name and password. A key from `lockstep keys` may be
 * given together with one of the other two. It then only signs messages.
 */
export interface LoginOptions {
  /** NATS user name, to use with `password` or `passwordFile`. */
  readonly user?: string
  /** The password of `user`. */
  readonly password?: string
  /** Path of a file that contains the password of `user`. It is re-read on every reconnect. */
  readonly passwordFile?: string
  /** Path of a NATS `.creds` file, with a user JWT and its seed. It is re-read on every reconnect. */
  readonly credsFile?: string
  /** The contents of a key file created by `lockstep keys` or of a `.creds` file, or a plain nkey seed. */
  readonly key?: string
  /**
   * Path of a key file. The file is re-read on every reconnect, so the key can be rotated while the process
   * runs.
   */
  readonly keyFile?: string
  /**
   * Requires TLS. The files are in PEM format: the CA that signed the server certificates (default: the CAs
   * that Node or the operating system trusts), this client's certificate, and its private key. Set
   * `handshakeFirst` if the servers use `handshake_first`.
   */
  readonly tls?: {
    readonly caFile?: string
    readonly certFile?: string
    readonly keyFile?: string
    readonly handshakeFirst?: boolean
  }
}

/** The credentials that the login options and their files held at one moment. */
interface Credentials {
  readonly key: NatsKey | undefined
  readonly authenticator: Authenticator | undefined
  /** Explains why servers may reject these credentials. */
  readonly whyRejected: () => string
}

/** The credentials of one connection. Reads their files again for every login. */
export class Login {
  /** The key at the time of construction. It signs messages, also after the file has been replaced. */
  readonly key: NatsKey | undefined
  readonly natsOptions: ConnectionOptions
  readonly #options: LoginOptions
  /** The credentials that last worked, or the first ones. */
  #accepted: Credentials
  #offered: Credentials
  #isFallingBack = false
  #fileProblem: string | undefined

  /** Throws a TypeError if the options are invalid. The error contains no secrets. */
  constructor(options: LoginOptions) {
    this.#options = options
    try {
      checkCombination(options)
      this.#accepted = this.#offered = readCredentials(options)
      this.key = this.#accepted.key
      this.natsOptions = {
        ...(this.#accepted.authenticator && { authenticator: (nonce) => this.#authenticate(nonce) }),
        ...(this.key?.issued && { inboxPrefix: inboxPrefixOf(this.key.issued.holder) }),
        ...(options.tls && { tls: natsTlsOptionsOf(options.tls) }),
      }
    } catch (cause) {
      if (!(cause instanceof UnusableLogin)) throw cause
      throw new TypeError(`${cause.message} Nothing was sent.`, { cause })
    }
  }

  /** Why the files could not be used for the latest login. Undefined if they could. */
  get fileProblem(): string | undefined {
    return this.#fileProblem
  }

  /** Explains why the servers may have rejected the login, and what to do. */
  get whyRejected(): string {
    return this.#fileProblem ?? this.#offered.whyRejected()
  }

  markAccepted(): void {
    this.#accepted = this.#offered
    this.#isFallingBack = false
  }

  /**
   * Records that every server rejected the login. Logins then alternate between the files and the credentials
   * that last worked, because a new file may arrive before the servers know its key.
   */
  markRejected(): void {
    this.#isFallingBack = !this.#isFallingBack
  }

  #authenticate(nonce = ""): ReturnType<Authenticator> {
    this.#offered = (this.#isFallingBack ? undefined : this.#reread()) ?? this.#accepted
    // A key also signs commands, and those contain a zero byte. Sign no such nonce, so that a server cannot
    // trick us into signing a command.
    return this.#offered.authenticator?.(nonce.includes("\0") ? "" : nonce)
  }

  #reread(): Credentials | undefined {
    try {
      const credentials = readCredentials(this.#options)
      const [before, now] = [this.key?.issued, credentials.key?.issued]
      if (before !== undefined && (now?.holder !== before.holder || now.authority !== before.authority))
        throw new UnusableLogin(
          `${this.#options.keyFile} no longer holds a key of ${before.holder} from this group's authority. Put the right file there.`,
        )
      this.#fileProblem = undefined
      return credentials
    } catch (cause) {
      if (!(cause instanceof UnusableLogin)) throw cause
      this.#fileProblem = cause.message
      return undefined
    }
  }
}

/** The login options or their files cannot be used. The message says why, and contains no secrets. */
class UnusableLogin extends Error {}

function checkCombination(options: LoginOptions): void {
  for (const pair of [
    ["key", "keyFile"],
    ["user", "credsFile"],
    ["password", "passwordFile"],
  ] as const)
    if (pair.every((name) => options[name] !== undefined)) throw conflictOf(pair)
  if (options.passwordFile !== undefined && options.user === undefined)
    throw new UnusableLogin("passwordFile needs a `user`.")
}

function conflictOf(names: ReadonlyArray<string>): UnusableLogin {
  return new UnusableLogin(`Conflicting login options: ${names.join(" and ")}. Set only one of them.`)
}

function readCredentials(options: LoginOptions): Credentials {
  const { user, password = "", passwordFile, credsFile, keyFile } = options
  const [source, text] =
    keyFile === undefined ? ["`key`", options.key] : [keyFile, readOptionFile("keyFile", keyFile)]
  const key = text === undefined ? undefined : parseKeyFrom(source, text)
  // A key without a signing credential is good for nothing but logging in.
  if (key !== undefined && key.issued === undefined && (user ?? credsFile) !== undefined)
    throw conflictOf([user === undefined ? "credsFile" : "user", keyFile === undefined ? "key" : "keyFile"])
  if (credsFile !== undefined)
    return { key, ...parseCreds(credsFile, readOptionFile("credsFile", credsFile)) }
  if (user !== undefined) {
    const pass =
      passwordFile === undefined
        ? password
        : readOptionFile("passwordFile", passwordFile)
            .replace(/^\uFEFF/, "")
            .replace(/[\r\n]+$/, "")
    const whyRejected = (): string =>
      `Check \`user\` and ${passwordFile === undefined ? "`password`" : `the password in ${passwordFile}`}.`
    return { key, authenticator: usernamePasswordAuthenticator(user, pass), whyRejected }
  }
  if (text === undefined || key === undefined)
    return {
      key,
      authenticator: undefined,
      whyRejected: () => "Set `keyFile`, `credsFile`, or `user` and `password`.",
    }
  if (JWT.test(text)) return { key, ...parseCreds(source, text) }
  const whyRejected = (): string =>
    `The servers do not know the key in ${source} (${key.nkey}): it was retired, or it is new and they have not reloaded their configuration. Use the current key file, or reload the servers.`
  return { key, authenticator: nkeyAuthenticatorOf(key), whyRejected }
}

/** Replaces the client library's authenticator, whose JavaScript arithmetic blocks the thread at every login. */
function nkeyAuthenticatorOf({ nkey, secret }: NatsKey): Authenticator {
  return (nonce) => ({ nkey, sig: nonce ? sign(null, Buffer.from(nonce), secret).toString("base64") : "" })
}

function parseKeyFrom(source: string, text: string): NatsKey {
  try {
    return parseKey(text)
  } catch (cause) {
    if (!(cause instanceof TypeError)) throw cause
    throw new UnusableLogin(
      `${source} is not a valid key: ${cause.message}. Create keys with \`lockstep keys\`.`,
    )
  }
}

const JWT = /\beyJ[\w-]+\.([\w-]+)\.[\w-]+/

function parseCreds(source: string, text: string): Omit<Credentials, "key"> {
  try {
    // The library accepts only LF, and needs one at the end.
    const authenticator = credsAuthenticator(Buffer.from(`${text.replaceAll("\r\n", "\n").trim()}\n`))
    void authenticator("") // it is synchronous, and throws if the file is malformed
    const claims = Buffer.from(JWT.exec(text)?.[1] ?? "", "base64url").toString()
    const { exp = 0 } = JSON.parse(claims) as { readonly exp?: number } // used only in a message
    const whyRejected = (): string =>
      exp > 0 && exp * 1000 <= Date.now()
        ? `The JWT in ${source} expired at ${new Date(exp * 1000).toISOString()}. Get a new file from the cluster's administrator.`
        : `The user in ${source} was revoked, or belongs to another cluster. Get a new file from the cluster's administrator.`
    return { authenticator, whyRejected }
  } catch {
    throw new UnusableLogin(
      `${source} is not a NATS .creds file, which holds a user JWT and a user seed between lines of dashes.`,
    )
  }
}

function natsTlsOptionsOf({ handshakeFirst, ...given }: NonNullable<LoginOptions["tls"]>): object {
  if ((given.certFile === undefined) !== (given.keyFile === undefined))
    throw new UnusableLogin("tls.certFile and tls.keyFile must be set together.")
  const files = Object.entries(given).filter(([, file]) => file !== undefined)
  for (const [name, file] of files) {
    if (!["caFile", "certFile", "keyFile"].includes(name))
      throw new UnusableLogin(
        `Unknown option tls.${name}. The valid options are caFile, certFile, keyFile and handshakeFirst.`,
      )
    if (!readOptionFile(`tls.${name}`, file).includes("-----BEGIN "))
      throw new UnusableLogin(`tls.${name} (${file}) is not in PEM format.`)
  }
  return {
    ...Object.fromEntries(files),
    ...(given.caFile === undefined && {
      ca: [...new Set([...getCACertificates(), ...getCACertificates("system")])],
    }),
    ...(handshakeFirst === true && { handshakeFirst }),
  }
}

function readOptionFile(option: string, file: string): string {
  if (/S[A-Z2-7]{40}|-----BEGIN|\n/.test(file))
    throw new UnusableLogin(`${option} must be a file path, not the file's contents.`)
  try {
    return readFileSync(file, "utf8")
  } catch (cause) {
    const { code, message } = cause as NodeJS.ErrnoException // what node:fs throws
    const remedy = code === "EACCES" ? ` Make it readable for user id ${process.getuid?.()}.` : ""
    throw new UnusableLogin(`Cannot read ${option} ${file} (${message.split(",")[0]}).${remedy}`)
  }
}
