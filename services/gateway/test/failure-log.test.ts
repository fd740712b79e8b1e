import { ActorError } from "lockstep"
import { expect, it, vi } from "vitest"
import { failureListenerOf } from "../src/failure-log.ts"

function linesFor(traceKeys: boolean): string {
  using write = vi.spyOn(process.stderr, "write").mockReturnValue(true)
  const listener = failureListenerOf({ connect: { servers: "", traceKeys } } as never)
  const request = { status: 503, caller: "web", target: "User/save" }
  const message = 'User("ada").save: state.mail.ada is a function'
  listener(new ActorError({ code: "StateUnsupported", data: null, message }), request)
  listener(new Error('User("ada").save has no quorum'), request)
  return write.mock.calls.map(([line]) => String(line)).join("")
}

it("logs keys and the paths of a state only with traceKeys", () => {
  expect(linesFor(false)).toMatch(/failed with StateUnsupported\n.*User\(…\)\.save has no quorum/)
  expect(linesFor(false)).not.toContain("ada")
  expect(linesFor(true)).toContain('User("ada")')
})
