/** The delay before a request is first sent again. */
export const INITIAL_RETRY_DELAY_MS = 250

/**
 * Returns the delay before the next resend: {@link INITIAL_RETRY_DELAY_MS}, doubled for each earlier send, up
 * to `maxMs`.
 */
export function backoffMs(sends: number, maxMs = 2000): number {
  return Math.min(INITIAL_RETRY_DELAY_MS * 2 ** sends, maxMs)
}
