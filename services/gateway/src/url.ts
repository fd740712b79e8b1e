import { quote, Refusal } from "./problem.ts"

/** Returns a URL's path, still percent-encoded, and without `basePath` if it begins with that. */
export function pathOf(url: string, basePath: string): string {
  const query = url.indexOf("?")
  const path = url.slice(url.indexOf("/", url.indexOf("//") + 2), query === -1 ? undefined : query)
  // Some frameworks remove the base path before they call a mounted handler.
  return basePath !== "" && `${path}/`.startsWith(`${basePath}/`) ? path.slice(basePath.length) || "/" : path
}

/** Returns the base path with a leading slash and no trailing one, or `""`. Throws TypeError. */
export function normalizeBasePath(basePath = ""): string {
  const path = prefixOf(basePath)
  if (path !== undefined) return path
  throw new TypeError(`basePath must be a path such as "/api/v1"; got ${JSON.stringify(basePath)}.`)
}

/**
 * Returns the base path as the HTTP caller sees it, with the prefix that a proxy has removed. A caller that sends the
 * header itself changes only the paths in its own response.
 */
export function publicBasePathOf({ headers }: Request, basePath: string): string {
  const prefix = prefixOf(headers.get("x-forwarded-prefix")?.replaceAll(/\s*,\s*/g, "/") ?? "") ?? ""
  return prefix.endsWith(basePath) ? prefix : prefix + basePath
}

function prefixOf(text: string): string | undefined {
  const path = `/${text}`.replaceAll(/\/+/g, "/").replace(/\/$/, "")
  return /^(?:\/(?!\.\.?(?:\/|$))[\w.~-]+)*$/.test(path) ? path : undefined
}

/** Splits and decodes a path. URL parsers remove the segments `.` and `..`, so `=.` and `=..` stand for them. */
export function segmentsOf(path: string): Array<string> {
  const segments = path.split("/")
  if (!/[%=]/.test(path)) return segments
  return segments.map((segment) => (/^=\.\.?$/.test(segment) ? segment.slice(1) : decode(segment)))
}

/** Escapes the dot segments of a request's target, before a URL parser can remove them. */
export function escapeDotSegments(target: string): string {
  if (!/\/(?:\.|%2e)/i.test(target)) return target
  return target.replace(/^[^?]*/, (path) =>
    path.replaceAll(/(?<=\/)(?:\.|%2e){1,2}(?=\/|$)/gi, (dots) => `=${decodeURIComponent(dots)}`),
  )
}

/** Decodes percent-encoded text, or throws a Refusal. */
export function decode(text: string): string {
  try {
    return decodeURIComponent(text)
  } catch {
    throw new Refusal(
      "InvalidRequest",
      `${quote(text)} in the URL is not percent-encoded UTF-8. Write a percent sign as %25.`,
    )
  }
}
