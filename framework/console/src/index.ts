export { serveConsole } from "./server.ts"
export type { ConsoleOptions } from "./sources.ts"
