/** Oldest supported Node version. Must match `engines` in package.json. */
const NODE_VERSION_MIN = [22, 19] as const

// Every entry point imports this file first. Otherwise an older Node would fail later with an obscure error.
const [major = 0, minor = 0] = process.versions.node.split(".").map(Number)
if (major < NODE_VERSION_MIN[0] || (major === NODE_VERSION_MIN[0] && minor < NODE_VERSION_MIN[1]))
  throw new Error(
    `Lockstep requires Node ${NODE_VERSION_MIN.join(".")} or newer, but ${process.execPath} is Node ${process.versions.node}.`,
  )
