export type { ConsoleOptions } from "./options.ts"
export { serveConsole } from "./server.ts"
