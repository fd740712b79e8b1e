const JSON_HEADERS = { "content-type": "application/json", "cache-control": "no-store" }
const EMPTY_HEADERS = { "cache-control": "no-store" }

/** Returns 200 with JSON text, or 204 without. Plain header objects take the Node server's fast path. */
export function jsonResponse(text: string | undefined, session = ""): Response {
  const common = text === undefined ? EMPTY_HEADERS : JSON_HEADERS
  const headers = session === "" ? common : { ...common, "lockstep-session": session }
  return new Response(text ?? null, { status: text === undefined ? 204 : 200, headers })
}
