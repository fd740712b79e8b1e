import { connect } from "lockstep"

// A program whose only action is a `connect()` that fails. The test checks that the process exits.
try {
  await connect({ servers: process.argv[2] ?? "" })
} catch (cause) {
  process.stdout.write(`${(cause as Error).name}\n`) // connect() rejects only with errors
}
