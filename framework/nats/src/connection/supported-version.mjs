/** The oldest supported nats-server version, and the version that is installed automatically. */
export const SERVER_VERSION_MIN = "2.15.1"

/** @param {string} version */
export function isSupportedServerVersion(version) {
  return version.localeCompare(SERVER_VERSION_MIN, "en", { numeric: true }) >= 0
}
