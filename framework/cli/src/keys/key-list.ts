import type { KeyHolder } from "../manifest/manifest.ts"

// A NATS server cannot be asked for its users, but it repeats its `server_metadata` in every report, and
// rereads it together with the users. The metadata therefore lists the keys that the server accepts.

/** A key that a server accepts. */
export interface ListedKey {
  readonly holder: string
  /** The start of the public nkey. */
  readonly prefix: string
}

const METADATA_NAME = "lockstep.keys"
/** Enough characters to tell keys apart, and few enough to keep every server report small. */
const PREFIX_LENGTH = 12

/** Returns the `server_metadata` of a server that accepts these public nkeys. */
export function keyListMetadataOf(
  keys: ReadonlyArray<readonly [holder: KeyHolder, nkeys: ReadonlyArray<string>]>,
): Readonly<Record<string, string>> {
  const items = keys.flatMap(([holder, nkeys]) =>
    nkeys.map((nkey) => `${holder}:${nkey.slice(0, PREFIX_LENGTH)}`),
  )
  return { [METADATA_NAME]: items.join(" ") }
}

/** Returns the keys that a server's metadata lists, or undefined if it has no list. */
export function parseKeyList(
  metadata: Readonly<Record<string, string>> = {},
): ReadonlyArray<ListedKey> | undefined {
  return metadata[METADATA_NAME]?.split(" ").map((item) => {
    const [holder = "", prefix = ""] = item.split(":")
    return { holder, prefix }
  })
}
