/** The delay before a request is first sent again. */
export const RETRY_MS = 250

/**
 * Returns the delay before the next resend: {@link RETRY_MS}, doubled for each earlier send, up to `maxMs`.
 */
export function backoffMs(sends: number, maxMs = 2000): number {
  return Math.min(RETRY_MS * 2 ** sends, maxMs)
}
