import { add, restate, serve } from "./restate-sdk.ts"

// The Restate service: one virtual object with a number per key.
await serve([restate.object({ name: "Counter", handlers: { add } })])
