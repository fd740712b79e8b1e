import { commandLine, misuse } from "../command-line.ts"
import { testMutants } from "./gate.ts"
import { MUTANTS } from "./mutants.ts"

const USAGE = `
Applies each deliberate bug to the source at load time, and looks for a simulated world that breaks a rule.

  npm run mutants               all mutants (slow)
  npm run mutants -- NAME ...   only the named mutants

Prints a table of each bug, the rule that caught it, and the number of worlds needed from seed 0.
Progress lines show the seeds that differ from those in test/simulation/*mutants.ts.
The exit code is 1 if a mutant survived. See docs/internals/mutants.md.
`
const { positionals: names } = commandLine(USAGE, { allowPositionals: true })
const unknown = names.find((wanted) => MUTANTS.every(({ name }) => name !== wanted))
if (unknown !== undefined) misuse(`Unknown mutant ${unknown}. See test/simulation/*mutants.ts for the names.`)
const chosen = names.length === 0 ? MUTANTS : MUTANTS.filter(({ name }) => names.includes(name))
const all = await testMutants(chosen, ({ mutant, seed, rules, detail }) =>
  process.stderr.write(
    `${mutant.name.padEnd(32)}${seed === undefined ? "SURVIVED" : `seed: ${seed}${seed === mutant.seed ? "" : ` instead of ${mutant.seed}`}, ${rules.join("; ")} (${detail.slice(0, 160)})`}\n`,
  ),
)
const rows = all.map(
  ({ mutant, seed, rules }) =>
    `| \`${mutant.name}\` | ${mutant.bug} | ${rules[0] ?? "none"} | ${seed === undefined ? "survived" : seed + 1} |`,
)
process.stdout.write(
  ["| mutant | bug | caught by | worlds needed |", "|---|---|---|---|", ...rows, ""].join("\n"),
)
process.exitCode = all.some(({ seed }) => seed === undefined) ? 1 : 0
