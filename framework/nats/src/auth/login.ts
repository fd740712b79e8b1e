import { sign } from "node:crypto"
import { readFileSync } from "node:fs"
import type { Authenticator, ConnectionOptions } from "@nats-io/transport-node"
import { inboxPrefixOf, type NatsKey, parseKey } from "./key.ts"

/** NATS credentials: either a key, or a user name and password. */
export interface LoginOptions {
  /** NATS user name, to use with `password`. */
  readonly user?: string
  /** The password of `user`. */
  readonly password?: string
  /** Path of a file that contains the password of `user`. It is re-read on every reconnect. */
  readonly passwordFile?: string
  /** Path of a NATS `.creds` file, with a user JWT and its seed. It is re-read on every reconnect. */
  readonly credsFile?: string
  /** The contents of a key file created by `lockstep keys`, or a plain nkey seed. */
  readonly key?: string
  /**
   * Path of a key file. The file is re-read on every reconnect, so the key can be rotated while the process
   * runs.
   */
  readonly keyFile?: string
  /**
   * Requires TLS. Each value is the path of a PEM file: the CA that signed the server certificates, this
   * client's certificate, and its private key.
   */
  readonly tls?: {
    readonly caFile?: string
    readonly certFile?: string
    readonly keyFile?: string
    readonly handshakeFirst?: boolean
  }
}

/**
 * Converts login options into options for the NATS client library. Throws a TypeError if they are invalid;
 * the error contains no secrets.
 */
export function toNatsLoginOptions(options: LoginOptions): {
  readonly key: NatsKey | undefined
  readonly login: ConnectionOptions
} {
  const { user, password, tls } = options
  const methods = (["user", "key", "keyFile"] as const).filter((method) => options[method] !== undefined)
  if (methods.length > 1)
    throw new TypeError(
      `Conflicting login options: ${methods.join(" and ")}. Set only one of them. Nothing was sent.`,
    )
  const key = loadKey(options)
  const login = {
    ...(user !== undefined && { user, pass: password ?? "" }),
    ...(key && { authenticator: authenticator(options, key) }),
    ...(key?.issued && { inboxPrefix: inboxPrefixOf(key.issued.holder) }),
    ...(tls && { tls: validateTls(tls) }),
  }
  return { key, login }
}

function loadKey({ key, keyFile }: LoginOptions): NatsKey | undefined {
  const text = keyFile === undefined ? key : readOptionFile("keyFile", keyFile)
  try {
    return text === undefined ? undefined : parseKey(text)
  } catch (cause) {
    if (!(cause instanceof TypeError)) throw cause
    const message = `${keyFile ?? "`key`"} is not a valid key: ${cause.message}. Nothing was sent. Create keys with \`lockstep keys\`.`
    throw new TypeError(message, { cause })
  }
}

function authenticator(options: LoginOptions, first: NatsKey): Authenticator {
  let key = first
  return (nonce = "") => {
    try {
      key = loadKey(options) ?? key
    } catch {
      // The file may be in the middle of being replaced. The previous key may still work.
    }
    // This key also signs commands, and those contain a zero byte. Refuse such nonces, so that a server
    // cannot trick us into signing a command.
    if (nonce.includes("\0")) return { nkey: key.nkey, sig: "" }
    return { nkey: key.nkey, sig: sign(null, Buffer.from(nonce), key.secret).toString("base64") }
  }
}

function validateTls(tls: NonNullable<LoginOptions["tls"]>): Record<string, string> {
  if ((tls.certFile === undefined) !== (tls.keyFile === undefined))
    throw new TypeError("tls.certFile and tls.keyFile must be set together. Nothing was sent.")
  const files = Object.entries(tls).filter((entry): entry is [string, string] => typeof entry[1] === "string")
  for (const [name, file] of files) {
    if (!["caFile", "certFile", "keyFile"].includes(name))
      throw new TypeError(
        `Unknown option tls.${name}. The valid options are caFile, certFile and keyFile. Nothing was sent.`,
      )
    if (!readOptionFile(`tls.${name}`, file).includes("-----BEGIN "))
      throw new TypeError(`tls.${name} (${file}) is not in PEM format. Nothing was sent.`)
  }
  return Object.fromEntries(files)
}

function readOptionFile(option: string, file: string): string {
  if (/S[A-Z2-7]{40}|-----BEGIN|\n/.test(file))
    throw new TypeError(`${option} must be a file path, not the file's contents. Nothing was sent.`)
  try {
    return readFileSync(file, "utf8")
  } catch (cause) {
    throw new TypeError(`Cannot read ${option} (${String(cause)}). Nothing was sent.`, { cause })
  }
}
