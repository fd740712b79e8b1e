// A workflow whose effect fails with a secret in its message, as a client library's error may.
import { Replicated, stateMachine, Workflow } from "lockstep"

function fail() {
  throw new Error(`the token ${process.env["MAIL_TOKEN"]} was refused`)
}

class Mailer {
  *send(context) {
    yield* context.run("mail", fail, { attempts: 1 })
  }
}
Workflow()(Mailer.prototype, "send", Object.getOwnPropertyDescriptor(Mailer.prototype, "send"))
Replicated({
  name: "Mailer",
  version: 1,
  messaging: true,
  mode: stateMachine({ faults: 0, faultModel: "crash" }),
})(Mailer)

export const actors = [Mailer]
