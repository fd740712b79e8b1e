import { sign } from "node:crypto"
import { readFileSync } from "node:fs"
import type { Authenticator, ConnectionOptions } from "@nats-io/transport-node"
import { inboxOf, type Key, parseKey } from "./key.ts"

/** Who connects: a key, or a user with a password. */
export interface LoginOptions {
  readonly user?: string
  readonly password?: string
  /** The text of a key file: one that `lockstep keys` made, or an nkey seed. */
  readonly key?: string
  /** The path of one. It is read again at each reconnection, so it can be replaced while the process runs. */
  readonly keyFile?: string
  /** Refuses servers without TLS. Paths of PEM files: who signed the servers' certificates, and this client's own certificate and its key. */
  readonly tls?: { readonly caFile?: string; readonly certFile?: string; readonly keyFile?: string }
}

/** The same for the client library. Throws TypeError, which tells no secret. */
export function loginOf(options: LoginOptions): {
  readonly key: Key | undefined
  readonly login: ConnectionOptions
} {
  const { user, password, tls } = options
  const ways = (["user", "key", "keyFile"] as const).filter((way) => options[way] !== undefined)
  if (ways.length > 1) throw new TypeError(`${ways.join(" and ")} are given: give one. Nothing was sent.`)
  const key = keyOf(options)
  const login = {
    ...(user !== undefined && { user, pass: password ?? "" }),
    ...(key && { authenticator: authenticator(options, key) }),
    ...(key?.issued && { inboxPrefix: inboxOf(key.issued.holder) }),
    ...(tls && { tls: checked(tls) }),
  }
  return { key, login }
}

function keyOf({ key, keyFile }: LoginOptions): Key | undefined {
  const text = keyFile === undefined ? key : read("keyFile", keyFile)
  try {
    return text === undefined ? undefined : parseKey(text)
  } catch (cause) {
    if (!(cause instanceof TypeError)) throw cause
    const message = `${keyFile ?? "`key`"} is no key: ${cause.message}. Nothing was sent. \`lockstep keys\` makes keys.`
    throw new TypeError(message, { cause })
  }
}

function authenticator(options: LoginOptions, first: Key): Authenticator {
  let key = first
  return (nonce = "") => {
    try {
      key = keyOf(options) ?? key
    } catch {
      // the file is being replaced: the last key may still do
    }
    // the key signs commands, too, and they have a zero byte: no server gets one signed as its nonce
    if (nonce.includes("\0")) return { nkey: key.nkey, sig: "" }
    return { nkey: key.nkey, sig: sign(null, Buffer.from(nonce), key.secret).toString("base64") }
  }
}

function checked(tls: NonNullable<LoginOptions["tls"]>): Record<string, string> {
  if ((tls.certFile === undefined) !== (tls.keyFile === undefined))
    throw new TypeError("tls.certFile and tls.keyFile go together: give both. Nothing was sent.")
  const files = Object.entries(tls).filter(([, file]) => file !== undefined)
  for (const [name, file] of files) {
    if (!["caFile", "certFile", "keyFile"].includes(name))
      throw new TypeError(`there is no tls.${name}, only caFile, certFile and keyFile. Nothing was sent.`)
    if (!read(`tls.${name}`, file).includes("-----BEGIN "))
      throw new TypeError(`${file}, which tls.${name} names, is not in PEM format. Nothing was sent.`)
  }
  return Object.fromEntries(files)
}

function read(option: string, file: string): string {
  if (/S[A-Z2-7]{40}|-----BEGIN|\n/.test(file))
    throw new TypeError(`${option} must be the path of a file, not its text. Nothing was sent.`)
  try {
    return readFileSync(file, "utf8")
  } catch (cause) {
    throw new TypeError(`${option} cannot be read (${String(cause)}). Nothing was sent.`, { cause })
  }
}
