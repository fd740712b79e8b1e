/**
 * Calls a user-supplied listener. If the listener throws, the error is rethrown asynchronously as an uncaught
 * exception, so it cannot disrupt the calling replica or client.
 */
export function notifyListener<Event>(listener: ((event: Event) => void) | undefined, event: Event): void {
  try {
    listener?.(event)
  } catch (cause) {
    queueMicrotask(() => {
      throw cause
    })
  }
}
