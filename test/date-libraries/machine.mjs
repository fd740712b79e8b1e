// Evaluates the same expressions inside and outside of commands, in the time zone and locale of this process.
// Its argument is the time of the first command. It prints the results as JSON.
import { guardProcess, runUserCode, UserCodeFailure } from "@lockstep/actor"

// Like a replica, load the libraries after the guard.
guardProcess()
const { CronExpressionParser } = await import("cron-parser")
const { Cron } = await import("croner")
const [{ addMonths }, { format }] = [await import("date-fns/addMonths"), await import("date-fns/format")]
const { default: dayjs } = await import("dayjs")
const { DateTime } = await import("luxon")

const MS = Date.UTC(2031, 0, 31, 22, 30)
const BERLIN = { zone: "Europe/Berlin" }
/** Berlin's clocks show this time twice. */
const AMBIGUOUS = [2031, 10, 26, 2, 30]

const libraries = () => ({
  luxon: DateTime.fromMillis(MS, BERLIN).plus({ months: 1 }).toISO(),
  luxonNow: DateTime.now().toLocaleString(DateTime.DATETIME_FULL).replace(/\s/g, " "),
  dateFns: format(addMonths(new Date(MS), 1), "yyyy-MM-dd HH:mm xxx"),
  dayjs: dayjs("2031-01-31 22:30").add(1, "month").format(),
  cronParser: CronExpressionParser.parse("0 9 * * 1", { tz: BERLIN.zone }).next().toISOString(),
  croner: new Cron("0 9 * * 1", { timezone: BERLIN.zone }).nextRun().toISOString(),
  cronerLocal: new Cron("0 9 * * 1").nextRun().toISOString(),
})

const TEXTS = [
  "2031-03-09",
  "2031-03-09T02:30", // Denver's clocks skip this time
  "2031-03-30 02:30:15.5", // and Berlin's skip this one
  "2031-03-09T02:30+02:00",
  "March 9, 2031 2:30 PM",
  "10:00 03-09-2031",
  "3/9/2031 (EST",
  "9 Mar 2031 02:30 EST",
  "Sun Mar 09 2031 02:30:00 GMT+0100 (Central European Time)",
  "Sun Mar 09 02:30:00 -0500 2031",
  "no date",
]
const LOCAL = /^(get|set)(?!UTC)|^to(Locale)?(Date|Time)?String$/
const atModuleScope = [new Intl.DateTimeFormat(undefined, { timeStyle: "full" }), new Intl.NumberFormat()]
const { compare } = new Intl.Collator()
let cached

const builtIns = () => ({
  methods: Object.getOwnPropertyNames(Date.prototype)
    .filter((name) => LOCAL.test(name))
    .flatMap((name) =>
      [MS, -1e14, Number.NaN].map((ms) => {
        const date = new Date(ms)
        return `${name} ${date[name](...(name.startsWith("set") ? [7] : []))} ${date.getTime()}`
      }),
    ),
  parsed: TEXTS.map((text) => [Date.parse(text), new Date(text), new Date([text])]),
  fields: [new Date(2031, 2, 9, 2, 30), new Date(99, 0)],
  texts: [1234.5, 1234n, [1234.5, new Date(MS)], new Float64Array([0.5])].map((one) => one.toLocaleString()),
  partly: [
    new Date(MS).toLocaleString("de"),
    new Date(MS).toLocaleString(undefined, { timeZone: "Asia/Tokyo" }),
  ],
  letters: ["i".toLocaleUpperCase(), "ç".localeCompare("cz"), compare("ç", "cz")],
  intl: [
    new Intl.ListFormat().format(["a", "b"]),
    new Intl.RelativeTimeFormat().format(1, "day"),
    new Intl.DisplayNames([], { type: "region" }).of("DE"),
  ],
  formats: [...atModuleScope, (cached ??= Intl.DateTimeFormat())].map((one) => [
    one.format(MS),
    one.resolvedOptions(),
  ]),
})

function at(nowMs, code) {
  const ambient = { now: () => nowMs, random: () => 0.5 }
  const result = runUserCode({ kind: "command", type: "Calendar", isDeterministic: true, ambient }, code)
  if (UserCodeFailure.is(result)) throw result.error
  return result
}

const ambiguous = () => DateTime.local(...AMBIGUOUS, BERLIN)

at(Number(process.argv[2]), ambiguous)
console.log(
  JSON.stringify({
    libraries: at(MS, libraries),
    inside: at(MS, builtIns),
    outside: builtIns(),
    ambiguous: at(MS, () => ({
      guessed: ambiguous().toISO(),
      fromText: DateTime.fromISO("2031-10-26T02:30", BERLIN).toISO(),
      earliest: DateTime.min(...ambiguous().getPossibleOffsets()).toISO(),
    })),
  }),
)
