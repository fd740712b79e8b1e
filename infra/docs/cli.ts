// Renders the reference of the `lockstep` command from the definitions that `--help` also uses.
import * as NodeServices from "@effect/platform-node/NodeServices"
import { Effect, Option } from "effect"
import { CliOutput, Command, type HelpDoc } from "effect/cli"
import { SUBCOMMANDS } from "../../framework/cli/src/subcommands.ts"
import { code, paragraphs, table } from "./markdown.ts"

const lockstep = Command.make("lockstep").pipe(Command.withSubcommands(SUBCOMMANDS))

/** The flags that the page describes once, above the subcommands. */
const COMMON_FLAGS = new Set(["manifest", "caller", "servers", "key-file", "ca-file", "dry-run"])

/** Returns a section for each subcommand that `lockstep --help` lists. */
export async function renderSubcommands(): Promise<string> {
  return paragraphs(await sectionsUnder([]))
}

async function sectionsUnder(path: ReadonlyArray<string>): Promise<ReadonlyArray<string>> {
  const help = await helpOf(path)
  const names = (help.subcommands ?? []).flatMap(({ commands }) => commands.map(({ name }) => name))
  const nested = await Promise.all(names.map((name) => sectionsUnder([...path, name])))
  return [...(path.length > 0 ? [sectionOf(path.join(" "), help)] : []), ...nested.flat()]
}

function sectionOf(command: string, { description, usage, args = [], flags }: HelpDoc.HelpDoc): string {
  const { own = [], common = [] } = Object.groupBy(flags, ({ name }) =>
    COMMON_FLAGS.has(name) ? "common" : "own",
  )
  const rows = [
    ...args.map((argument) => row(`<${argument.name}>`, argument.description, argument.required)),
    ...own.map(({ name, aliases, type, description: help }) =>
      row([`--${name}`, ...aliases].join(", ") + (type === "boolean" ? "" : ` <${type}>`), help, false),
    ),
  ]
  return paragraphs([
    `### ${code(`lockstep ${command}`)}`,
    `\`\`\`sh\n${usage}\n\`\`\``,
    description,
    table(["Argument", "Default", "Description"], rows),
    common.length === 0
      ? ""
      : `[Common flags](#common-flags): ${common.map(({ name }) => code(`--${name}`)).join(", ")}.`,
  ])
}

function row(label: string, help: Option.Option<string>, isRequired: boolean): ReadonlyArray<string> {
  const [, text = "", value] = /^(.*?)(?: \(default: (.*)\))?$/.exec(Option.getOrElse(help, () => "")) ?? []
  return [code(label), value ?? (isRequired ? "required" : ""), `${text}.`]
}

async function helpOf(path: ReadonlyArray<string>): Promise<HelpDoc.HelpDoc> {
  let help: HelpDoc.HelpDoc | undefined
  const present: CliOutput.Presenter["present"] = (event) =>
    Effect.sync(() => void (help = event._tag === "Help" ? event.helpDoc : undefined))
  await Command.runWith(lockstep, { version: "" })([...path, "--help"]).pipe(
    Effect.provide([NodeServices.layer, CliOutput.layerPresenter({ present })]),
    Effect.runPromise,
  )
  if (help === undefined) throw new Error(`lockstep ${path.join(" ")} --help showed no help`)
  return help
}
