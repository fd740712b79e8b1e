import { connect } from "lockstep"

// A program that connects to nobody, and has nothing else to do: a test waits for its end.
try {
  await connect({ servers: process.argv[2] ?? "" })
} catch (cause) {
  process.stdout.write(`${(cause as Error).name}\n`) // connect() rejects with nothing else
}
