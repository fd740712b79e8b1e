/** The oldest supported nats-server version, and the version that is installed automatically. */
export const SERVER_VERSION_MIN = "2.15.1"

/** @param {string} version */
export function isSupportedServerVersion(version) {
  return sortKeyOf(version) >= sortKeyOf(SERVER_VERSION_MIN)
}

/**
 * Pads the numbers. A numeric `localeCompare` would load ICU's collators, which slows every start.
 * @param {string} version
 */
function sortKeyOf(version) {
  return version.replaceAll(/\d+/g, (digits) => digits.padStart(9, "0"))
}
