/** Oldest supported Node version. Must match `engines` in package.json. */
const OLDEST = [22, 19] as const

// Every entry point imports this file first. Otherwise an older Node would fail later with an obscure error.
const [major = 0, minor = 0] = process.versions.node.split(".").map(Number)
if (major < OLDEST[0] || (major === OLDEST[0] && minor < OLDEST[1]))
  throw new Error(
    `Lockstep requires Node ${OLDEST.join(".")} or newer, but ${process.execPath} is Node ${process.versions.node}.`,
  )
