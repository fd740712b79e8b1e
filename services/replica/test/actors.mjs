import { Command, Replicated, stateMachine } from "lockstep"

// Plain JavaScript, with decorators applied as functions. The class needs only one replica.
class Counter {
  value = 0

  add(amount) {
    this.value += amount
    return this.value
  }

  fail() {
    throw new Error("no such item")
  }
}
for (const name of ["add", "fail"])
  Command()(Counter.prototype, name, Object.getOwnPropertyDescriptor(Counter.prototype, name))
Replicated({ name: "Counter", version: 1, mode: stateMachine({ faults: 0, faultModel: "crash" }) })(Counter)

export const actors = [Counter]
