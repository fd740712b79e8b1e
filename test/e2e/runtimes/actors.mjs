import { ActorError, Command, Replicated, stateMachine, Workflow } from "lockstep"

export class TooLittle extends ActorError {
  static code = "TooLittle"
}

export class Till {
  echo(value) {
    return value
  }

  refuse() {
    throw new TooLittle(TooLittle.code)
  }

  times() {
    return temporalTexts()
  }

  *later(result, context) {
    yield* context.sleep(0)
    return result ?? temporalTexts()
  }
}

for (const [name, decorator] of Object.entries({
  echo: Command,
  refuse: Command,
  times: Command,
  later: Workflow,
}))
  decorator()(Till.prototype, name, Object.getOwnPropertyDescriptor(Till.prototype, name))
Replicated({
  name: "Till",
  version: 1,
  mode: stateMachine({ faults: 1, faultModel: "byzantine" }),
  messaging: true,
})(Till)

function temporalTexts() {
  const { Now, Duration } = globalThis.Temporal
  const day = Now.plainDateISO().withCalendar("gregory")
  const unzoned = [
    Now.instant(),
    new Date().toTemporalInstant(),
    Now.plainDateTimeISO(),
    Now.plainTimeISO(),
    day,
    day.toPlainYearMonth(),
    day.toPlainMonthDay(),
  ]
  const others = [
    Now.timeZoneId(),
    Now.zonedDateTimeISO(),
    Now.plainTimeISO("Asia/Tokyo"),
    Duration.from("PT1000H"),
  ]
  return [
    unzoned.map((value) => value.toLocaleString()),
    unzoned.map((value) => new Intl.DateTimeFormat().format(value)),
    [...others.map((value) => value.toLocaleString()), day.toLocaleString("fr")],
  ].map((texts) => texts.join(" | ").replaceAll(/\s/g, " "))
}
