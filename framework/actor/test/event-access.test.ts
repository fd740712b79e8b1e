import {
  Command,
  defineActor,
  eventsDenialReason,
  Query,
  Replicated,
  type ReplicatedOptions,
} from "@lockstep/actor"
import { expect, it } from "vitest"
import { mode } from "./stage.ts"

function employeeOf(allow: ReadonlyArray<string> | undefined, options: Partial<ReplicatedOptions> = {}) {
  @Replicated({
    name: "Employee",
    version: 1,
    mode: { ...mode, messaging: { quorum: 1 } },
    messaging: true,
    ...options,
  })
  class Employee {
    @Command({ allow })
    setSalary(): void {}

    @Query()
    getName(): string {
      return "Ada"
    }
  }
  return defineActor(Employee)
}

it.each<[ReadonlyArray<string> | undefined, ReplicatedOptions["events"], ReadonlyArray<string>]>([
  [undefined, undefined, ["hr", "canteen"]],
  [["hr"], undefined, ["hr"]],
  [["hr", "*:Payroll"], undefined, ["hr"]],
  [["*:Payroll"], undefined, ["hr", "canteen"]],
  [[], undefined, []],
  [["hr"], { allow: ["canteen"] }, ["canteen"]],
  [["hr"], { allow: "anyone" }, ["hr", "canteen"]],
])("with a command for %j and the option events %j, the subscribers are %j", (allow, events, subscribers) => {
  const definition = employeeOf(allow, events && { events })
  const mayRead = (name: string) => eventsDenialReason(definition, `${name}--c_1`, "named") === undefined
  expect(["hr", "canteen"].filter(mayRead)).toEqual(subscribers)
})

it("a list of subscribers admits nobody in a group that cannot tell its callers apart", () => {
  const definition = employeeOf(undefined, { events: { allow: ["hr"] } })
  expect(eventsDenialReason(definition, "hr--c_1", "anonymous")).toContain("not signed")
})

it.each([["hr"], {}, null, { allow: "hr" }, { allow: ["*:Payroll"] }].map((events) => [events]))(
  "the option events cannot be %j",
  (events) => {
    expect(() => employeeOf(undefined, { events: events as never })).toThrow(
      "must be an array of caller names",
    )
  },
)

it("the option events needs messaging", () => {
  expect(() => employeeOf(undefined, { events: { allow: [] }, messaging: false })).toThrow("needs messaging")
})
