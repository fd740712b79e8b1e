import { homedir } from "node:os"
import * as z from "zod"

// The YAML parser returns every scalar as a string, and the schema converts it. So `no` is a valid zone, and
// `"4"` is a valid number.

export const name = z
  .string()
  .regex(
    /^[A-Za-z0-9][\w-]{0,31}$/,
    "must be 1 to 32 letters, digits, _ or -, starting with a letter or digit",
  )
export const host = z
  .string()
  .regex(
    /^[A-Za-z0-9]([A-Za-z0-9.-]*[A-Za-z0-9])?$|^[0-9A-Fa-f]*(:[0-9A-Fa-f]*){2,7}$/,
    "must be a host name or an IP address, without a port",
  )
  .toLowerCase()
export const line = z.string().regex(/^[^\p{Cc}]+$/u, "must be one line of text")
/** A path on this machine, where `~/` is the user's home. */
export const localPath = line
  .overwrite((text) => text.replace(/^~(?=[\\/]|$)/, () => homedir()))
  .refine((text) => !text.startsWith("~"), "must not name another user's home with ~: write the full path")

export const flag = z.preprocess(
  (text) =>
    /^(true|yes|on)$/i.test(String(text)) ? true : /^(false|no|off)$/i.test(String(text)) ? false : text,
  z.boolean("must be true or false"),
)

export function wholeNumber(min: number, max: number): z.ZodType<number> {
  const error = `must be a whole number from ${min} to ${max}`
  return z.preprocess(parseNumber, z.int(error).min(min, error).max(max, error))
}

export function parseNumber(text: unknown): unknown {
  return typeof text === "string" && /^\s*\d[\d_]*\s*$/.test(text) ? Number(text.replaceAll("_", "")) : text
}

const SIZE = /^(\d+(?:\.\d+)?) ?(?:([KMGTkmgt])[Ii]?)?[Bb]?$/

/** A size in bytes with an optional unit. G, GB, Gi and GiB all mean 2^30 bytes. */
export function sizeFrom(bytesMin: number, error: string): z.ZodType<number, string | number> {
  return z
    .union([z.string().regex(SIZE, error), z.int()], error)
    .transform((text) => {
      const [, amount, unit = " "] = SIZE.exec(String(text)) ?? []
      return Math.round(Number(amount) * 1024 ** " KMGT".indexOf(unit.toUpperCase()))
    })
    .refine((bytes) => bytes >= bytesMin && Number.isSafeInteger(bytes), error)
}

export const port = wholeNumber(1, 65_535)
