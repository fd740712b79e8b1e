import type { Reads } from "lockstep"
import type { ApiMethod, CallOptions } from "lockstep/dynamic"
import { quote, Refusal } from "./problem.ts"

/** Printable ASCII, as the IETF's draft for the header requires, and more than quotes and spaces. */
export const IDEMPOTENCY_KEY_PATTERN = "^[ -~]*[!#-~][ -~]*$"
export const IDEMPOTENCY_KEY_LENGTH_MAX = 255
export const SESSION_PATTERN = "^[A-Za-z0-9_-]*$"

/** Reads the headers of a call. */
export function callOptionsOf(headers: Headers, { kind }: ApiMethod): CallOptions {
  return {
    idempotencyKey: kind === "command" ? idempotencyKeyOf(headers.get("idempotency-key")) : undefined,
    reads: kind === "query" ? ((headers.get("lockstep-reads") ?? undefined) as Reads | undefined) : undefined, // the client checks it
    session: sessionOf(headers.get("lockstep-session")),
  }
}

const IDEMPOTENCY_KEY = new RegExp(IDEMPOTENCY_KEY_PATTERN)
const SESSION = new RegExp(SESSION_PATTERN)

/** The draft puts the key in quotes, and most programs do not. Both spellings name the same key. */
function idempotencyKeyOf(header: string | null): string | undefined {
  if (header === null) return undefined
  if (header.length > IDEMPOTENCY_KEY_LENGTH_MAX || !IDEMPOTENCY_KEY.test(header))
    throw new Refusal(
      "InvalidRequest",
      `The header Idempotency-Key must be 1 to ${IDEMPOTENCY_KEY_LENGTH_MAX} printable ASCII characters; got ${quote(header)}.`,
    )
  return /^"((?:[^"\\]|\\["\\])+)"$/.exec(header)?.[1]?.replaceAll(/\\(.)/g, "$1") ?? header
}

function sessionOf(header: string | null): string | undefined {
  if (header !== null && !SESSION.test(header))
    throw new Refusal("InvalidRequest", `The header Lockstep-Session is no session token: ${quote(header)}.`)
  return header ?? undefined
}
