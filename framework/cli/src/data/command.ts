import * as Option from "effect/Option"
import { Argument, Command, Flag } from "effect/cli"
import { addressFlags, dryRunFlag, jsonFlag, optionalFlag, switchFlag, wholeNumberFlag } from "../flags.ts"
import { toCommandHandler } from "../subcommand.ts"

const projectFlags = {
  ...addressFlags,
  timeout: wholeNumberFlag("timeout", "Maximum time to wait for each step of this command, in seconds", 60),
}

const withoutFlag = Flag.String("without").pipe(
  Flag.withDescription("Leave out this replica, and the writes that only it holds (repeatable)"),
  Flag.atLeast(0),
)

const migrateFlag = switchFlag(
  "migrate",
  "Let the replicas migrate a copy of each actor of an earlier version",
)

const uncheckedFlag = switchFlag("unchecked", "Accept fields and types that a new actor does not have")

export const sqlCommand = Command.make(
  "sql",
  {
    query: Argument.String("query").pipe(
      Argument.withDescription("One SELECT statement in SQLite's dialect (default: list the tables)"),
      Argument.optional,
    ),
    from: optionalFlag("from", "Read this backup or exported SQLite file, instead of the running groups"),
    json: jsonFlag("Print a JSON array"),
    csv: switchFlag("csv", "Print CSV"),
    limit: wholeNumberFlag("limit", "Print at most this many rows; 0 means all, or 1000 in a table", 0),
    migrate: migrateFlag,
    without: withoutFlag,
    ...projectFlags,
  },
  toCommandHandler(async ({ query, ...options }) =>
    (await import("./sql.ts")).runSql({
      ...options,
      query: Option.getOrUndefined(query)?.trim() || undefined,
    }),
  ),
).pipe(
  Command.withDescription("Query a snapshot of the actors: one table per class, and one per Table field."),
)

export const exportCommand = Command.make(
  "export",
  {
    type: Argument.String("class").pipe(
      Argument.withDescription("Export only this class"),
      Argument.optional,
    ),
    keys: Argument.String("key").pipe(
      Argument.withDescription("Export only these actors"),
      Argument.atLeast(0),
    ),
    keysFile: optionalFlag("keys", "Export only the actors in the key column of this CSV or JSON Lines file"),
    from: optionalFlag("from", "Read this backup, instead of the running groups"),
    out: optionalFlag(
      "out",
      "Write to this new file, which is a SQLite database if its name ends in .sqlite or .db (default: stdout)",
    ).pipe(Flag.withAlias("o")),
    migrate: migrateFlag,
    without: withoutFlag,
    ...projectFlags,
  },
  toCommandHandler(async ({ type, ...options }) =>
    (await import("./export.ts")).exportActors({ ...options, type: Option.getOrUndefined(type) }),
  ),
).pipe(Command.withDescription("Write a verified snapshot of the actors as JSON Lines or as a SQLite file."))

export const importCommand = Command.make(
  "import",
  {
    file: Argument.String("file").pipe(
      Argument.withDescription("A JSON Lines, JSON or CSV file, or - for stdin"),
    ),
    type: optionalFlag("class", "Import every row into this class (default: the class that the row names)"),
    overwrite: switchFlag("overwrite", "Replace the values and tables of actors that exist"),
    ignoreVersion: switchFlag("ignore-version", "Take the fields as those of the class's present version"),
    unchecked: uncheckedFlag,
    keyColumn: optionalFlag("key-column", "The column that holds the keys (default: key)"),
    skip: Flag.String("skip").pipe(
      Flag.withDescription("Leave out this column or field (repeatable)"),
      Flag.atLeast(0),
    ),
    only: Flag.String("only").pipe(Flag.withDescription("Set only this field (repeatable)"), Flag.atLeast(0)),
    encoding: optionalFlag(
      "encoding",
      "The file's encoding, such as windows-1252 (default: UTF-8 or UTF-16)",
    ),
    decimal: Flag.Literals("decimal", ["point", "comma"]).pipe(
      Flag.withDescription("The decimal separator of a CSV file. Numbers may then have thousands separators"),
      Flag.withDefault(undefined),
    ),
    dates: Flag.Literals("dates", ["mdy", "dmy", "seconds", "milliseconds"]).pipe(
      Flag.withDescription("The order of a date such as 3/25/2024, or the unit of one that counts from 1970"),
      Flag.withDefault(undefined),
    ),
    types: Flag.String("type").pipe(
      Flag.withDescription(
        "A column's type, as in zip:text; also number, bigint, boolean, date or json (repeatable)",
      ),
      Flag.atLeast(0),
    ),
    nulls: Flag.String("null").pipe(
      Flag.withDescription("A text that stands for null in a CSV file, such as NULL (repeatable)"),
      Flag.atLeast(0),
    ),
    escapes: Flag.Literals("escapes", ["backslash", "none"]).pipe(
      Flag.withDescription(
        "Whether a backslash in a CSV file starts an escape, as in PostgreSQL's and MySQL's dumps",
      ),
      Flag.withDefault(undefined),
    ),
    dryRun: dryRunFlag,
    ...projectFlags,
  },
  toCommandHandler(async (options) => (await import("./import.ts")).importActors(options)),
).pipe(Command.withDescription("Check every row of a file, and then write its actors through the replicas."))

export const editCommand = Command.make(
  "edit",
  {
    type: Argument.String("class").pipe(Argument.withDescription("The actor's class")),
    key: Argument.String("key").pipe(Argument.withDescription("The actor's key")),
    assignments: Argument.String("field=value").pipe(
      Argument.withDescription("A new value (default: open the actor in $VISUAL or $EDITOR)"),
      Argument.atLeast(0),
    ),
    expect: Flag.String("expect").pipe(
      Flag.withDescription("Change the actor only if it has this field=value (repeatable)"),
      Flag.atLeast(0),
    ),
    unchecked: uncheckedFlag,
    dryRun: dryRunFlag,
    ...projectFlags,
  },
  toCommandHandler(async (options) => (await import("./edit.ts")).editActor(options)),
).pipe(
  Command.withDescription(
    "Change one actor's fields other than tables, unless the actor has changed since it was read.",
  ),
)
