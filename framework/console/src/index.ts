export { serveConsole } from "./server.ts"
export type { ConsoleOptions, SqlResult, SqlRunner } from "./sources.ts"
