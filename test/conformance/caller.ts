import { connect } from "lockstep"
import { MODES } from "./modes.ts"
import { walletIn } from "./wallet.ts"

// A client process that deposits five cents under an idempotency key, and is killed before it can use the
// result.
const [servers = "", mode = "", key = "", idempotencyKey = ""] = process.argv.slice(2)
const replicated = MODES[mode]
if (replicated === undefined) throw new Error(`Unknown mode ${mode}.`)
const client = await connect({ servers })
const answer = client.actor(walletIn(replicated), key, { idempotencyKey }).deposit(5n)
process.stdout.write("called\n")
await answer
setInterval(() => undefined, 1000) // stays alive until killed
