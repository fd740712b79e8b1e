import { copyFileSync, globSync, mkdirSync, readFileSync, writeFileSync } from "node:fs"
import { join } from "node:path"
import { blocksOf } from "./guide.ts"
import { pack, run, TSC } from "../e2e/installation.ts"

/** Variations of the bank's code. */
export interface BankCode {
  /** Changes the build, but no result. */
  readonly note?: string
  /** Each deposit is booked this many times. Default: 1. */
  readonly factor?: number
  /** The cents that `charge` takes. Default: 1. */
  readonly fee?: number
}

/** A user's project with two classes of different modes, and Lockstep installed from its tarball. */
export class Bank {
  readonly folder: string

  /** Creates the project in an empty folder. It has `actors.ts`, but no manifest. */
  static async install(folder: string): Promise<Bank> {
    const bank = new Bank(folder)
    await pack(folder)
    bank.write("package.json", '{ "name": "bank", "private": true, "type": "module" }')
    const tarballs = globSync("*.tgz", { cwd: folder }).map((tarball) => `./${tarball}`)
    run(folder, "npm", "install", "--prefer-offline", "--no-audit", ...tarballs)
    bank.writeCode({})
    // The caller keeps this first version of the classes, as a caller of another team would.
    const options = ["--noCheck", "--experimentalDecorators", "--target", "es2023", "--module", "nodenext"]
    run(folder, process.execPath, TSC, ...options, "--outDir", "caller", "actors.ts")
    copyFileSync(join(import.meta.dirname, "caller.mjs"), bank.path("caller/caller.mjs"))
    return bank
  }

  private constructor(folder: string) {
    this.folder = folder
  }

  path(name: string): string {
    return join(this.folder, name)
  }

  read(name: string): string {
    return readFileSync(this.path(name), "utf8")
  }

  write(name: string, text: string): void {
    writeFileSync(this.path(name), text)
  }

  /** Writes the manifest of a guide, with the settings and the secret that `Till.mail` returns. */
  writeManifest(page: string): void {
    const blocks = [
      ...blocksOf(page, "Write the manifest", "yaml"),
      ...blocksOf("deploy", "Settings and secrets", "yaml"),
    ]
    this.write("lockstep.yaml", `${blocks.join("\n")}\n`)
    mkdirSync(this.path("keys"), { recursive: true })
    this.write("keys/MAIL_TOKEN.secret", "first-mail-token\n")
  }

  writeCode({ note = "first", factor = 1, fee = 1 }: BankCode): void {
    const members = `{
  balance = 0

  @Command()
  deposit(cents: number): number {
    return (this.balance += ${factor} * cents)
  }

  @Command()
  charge(): void {
    this.balance -= ${fee}
  }

  @Query()
  read(): number {
    return this.balance
  }

  @Query()
  note(): string {
    return ${JSON.stringify(note)}
  }

  @Query()
  mail(): string {
    console.log("mail token", MAIL_TOKEN)
    return MAIL_URL + " " + MAIL_TOKEN
  }
}`
    this.write(
      "actors.ts",
      `import { Command, primaryBackup, Query, Replicated, stateMachine } from "lockstep"

const { MAIL_URL, MAIL_TOKEN } = process.env

@Replicated({ name: "Account", version: 1, mode: stateMachine({ faults: 1, faultModel: "byzantine" }) })
export class Account ${members}

@Replicated({ name: "Till", version: 1, mode: primaryBackup({ replication: "synchronous" }) })
export class Till ${members}

export const actors = [Account, Till]
`,
    )
  }
}
