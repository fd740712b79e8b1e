/**
 * The oldest supported nats-server version, and the version that is installed and rendered. Older ones delete a
 * log that they cannot open, and do not sync the folder of a new block.
 */
export const SERVER_VERSION_MIN = "2.15.4"

/** The oldest version that a connection accepts, so that a group can be inspected and backed up on it. */
const USABLE_VERSION_MIN = "2.15.1"

/** @param {string} version */
export function isSupportedServerVersion(version) {
  return sortKeyOf(version) >= sortKeyOf(SERVER_VERSION_MIN)
}

/**
 * Whether Lockstep works with this version. If it is not also supported, it is the unsafe setting `old-server`.
 * @param {string} version
 */
export function isUsableServerVersion(version) {
  return sortKeyOf(version) >= sortKeyOf(USABLE_VERSION_MIN)
}

/**
 * Pads the numbers. A numeric `localeCompare` would load ICU's collators, which slows every start.
 * @param {string} version
 */
function sortKeyOf(version) {
  return version.replaceAll(/\d+/g, (digits) => digits.padStart(9, "0"))
}
