export const PRICE = 1200n

/** Makes the analysis of the build warn about this file, which shows that the analysis has reached it. */
export function loadTariff(path: string): unknown {
  return require(path)
}
