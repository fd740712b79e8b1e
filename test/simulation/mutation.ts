import { commandLine, misuse } from "../command-line.ts"
import { autopsies } from "./gate.ts"
import { MUTANTS } from "./mutants.ts"

const USAGE = `
Puts each deliberate bug into the source while it is loaded, and looks for a simulated world that breaks a rule.

  npm run mutants               all of them: this takes long
  npm run mutants -- NAME ...   some of them

Prints a table: the bug, the rule that caught it, and how many worlds that took, counted from seed 0. Before it come the seeds that
differ from those in test/simulation/*mutants.ts. The exit code is 1 where a bug was not found. docs/internals/mutants.md says more.
`
const { positionals: names } = commandLine(USAGE, { allowPositionals: true })
const unknown = names.find((wanted) => MUTANTS.every(({ name }) => name !== wanted))
if (unknown !== undefined)
  misuse(`there is no mutant ${unknown}; test/simulation/*mutants.ts has their names`)
const chosen = names.length === 0 ? MUTANTS : MUTANTS.filter(({ name }) => names.includes(name))
const all = await autopsies(chosen, ({ mutant, seed, rules, detail }) =>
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
