import { quote, Refusal } from "./problem.ts"

/** Whether a host name or address always stands for this machine. An IPv6 address may be in brackets. */
export function isLoopback(host: string): boolean {
  return /^(?:localhost|127(?:\.\d{1,3}){3}|::1|\[::1\])$/i.test(host)
}

/**
 * Throws if a web page may have sent the request. DNS rebinding shows in the host. A form or a script shows in
 * `Origin`, and an image or a frame in `Sec-Fetch-Site`. Programs such as curl send neither header.
 */
export function checkLocalOrigin({ url, headers }: Request): void {
  const hostStart = url.indexOf("//") + 2
  const ownOrigin = url.slice(0, url.indexOf("/", hostStart))
  const host = headers.get("host") ?? ownOrigin.slice(hostStart)
  if (!isLoopback(host.replace(/:\d*$/, "")))
    throw new Refusal(
      "ForeignOrigin",
      `This gateway asks for no token, so it serves only localhost, 127.0.0.1 and [::1]; the Host is ${quote(host)}.`,
    )
  const [origin, site] = [headers.get("origin"), headers.get("sec-fetch-site")]
  const isForeignSite = site === "cross-site" || site === "same-site"
  // A link may open the description: its page cannot read the response.
  const isLink =
    isForeignSite && headers.get("sec-fetch-dest") === "document" && !/\/(?:actors|events)\//.test(url)
  if ((origin !== null && origin !== ownOrigin) || (isForeignSite && !isLink))
    throw new Refusal(
      "ForeignOrigin",
      "This gateway asks for no token, so a page of another origin may not call it. Call it from your server.",
    )
}
