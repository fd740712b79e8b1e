export { serveConsole } from "./server.ts"
export type { ConsoleOptions, SqlRunner } from "./sources.ts"
