import { execFileSync } from "node:child_process"
import { expect, it } from "vitest"
import { counterFiles, LONG_POLL, startDev, VOTING } from "./dev-project.ts"
import { Project } from "./program.ts"

const WITH_PRIMARY = 'primaryBackup({ replication: "synchronous" })'

it("runs the next call with the new code and the old state, in every mode", async () => {
  const classes = [
    { name: "Counter", group: "main", mode: VOTING },
    { name: "Payment", group: "main-primary-backup", mode: WITH_PRIMARY },
    { name: "Cart", group: "main-multi-master", mode: "multiMaster({ conflicts: crdt() })" },
    {
      name: "Profile",
      group: "main-leaderless",
      mode: "leaderless({ n: 3, r: 2, w: 2, conflicts: lastWriteWins() })",
    },
  ]
  using project = new Project({
    "step.ts": counterFiles()["step.ts"],
    ...Object.fromEntries(
      classes.map(({ name, mode }) => [
        `${name}.ts`,
        counterFiles(mode)["actors.ts"].replaceAll(/\bCounter\b/g, name),
      ]),
    ),
    "actors.ts": `${classes.map(({ name }) => `import { ${name} } from "./${name}.js"; export { ${name} }`).join("\n")}
      export const actors = [${classes.map(({ name }) => name).join()}]`,
  })
  await using dev = await startDev(project)
  const addToAll = () => Promise.all(classes.map(({ name }) => dev.actorOf(name).add()))
  expect(await addToAll()).toEqual([1, 1, 1, 1])
  for (const { group, mode } of classes) {
    const { replicas } = await dev.overview(group)
    // The call rate is computed from this count.
    const executed = replicas.reduce((sum, { partitions }) => sum + (partitions[0]?.executed ?? 0), 0)
    expect(mode === VOTING ? [2, 3] : [1]).toContain(executed)
    const lags = replicas.flatMap(({ partitions }) => Object.keys(partitions[0]?.term?.lag ?? {}))
    expect(lags.length > 0).toBe(mode === WITH_PRIMARY)
  }
  project.write("step.ts", "export const STEP = 10")
  await dev.waitForOutput("Reloading")
  expect(await addToAll()).toEqual([11, 11, 11, 11])
  await dev.waitForOutput("Reloaded")
  for (const { group } of classes)
    await expect.poll(() => dev.overview(group), LONG_POLL).toMatchObject({ health: "healthy", problems: [] })
})

it("keeps the old code running after broken edits, and reports the line at which a class threw", async () => {
  const files = counterFiles()
  const source = files["actors.ts"]
  using project = new Project(files)
  await using dev = await startDev(project)
  let count = await dev.counter.add()
  await expect(dev.counter.fail()).rejects.toThrow()
  await dev.waitForOutput("actors.ts:8:")
  for (const [edit, message] of [
    [`${source}\nconst = 1`, "actors.ts:11:7"],
    [`${source}\nthrow new Error("while loading", { cause: new Error("deep") })`, "[cause]: Error: deep"],
    [
      `${source}\nconsole.log("last words"); throw new Error()`,
      "actors.ts:11:34)\nThe module printed:\nlast words",
    ],
    [`${source}\nimport { nothing } from "zod"; nothing()`, "imported at actors.ts:11"],
    [`${source}\nprocess.exit(0)`, "the actors module exited while it was being imported"],
    [source.replace(VOTING, WITH_PRIMARY), "--fresh"],
    [source.replace("count = 0", "count = 0; notes = []"), "set the class's version to 2"],
    [source.replace("./step.js", "./later.ts"), "later.ts"],
  ] as const) {
    project.write("actors.ts", edit)
    await dev.waitForOutput("the old code is still running")
    await dev.waitForOutput(message)
    expect(await dev.counter.add()).toBe(++count)
    expect((await dev.overview()).problems[0]).toContain(message)
  }
  project.write("later.ts", "export const STEP = 100")
  await dev.waitForOutput("Reloaded")
  expect(await dev.counter.add()).toBe(count + 100)
})

it("runs classes of three modes, and adds a group in a reload", async () => {
  const files = counterFiles()
  const withClasses = (modes: Readonly<Record<string, string>>): string =>
    files["actors.ts"].replace(
      "export const actors = [Counter]",
      `${Object.entries(modes)
        .map(
          ([name, mode]) =>
            `@Replicated({ name: "${name}", version: 1, mode: ${mode} }) export class ${name} { @Command() ping() {} }`,
        )
        .join("\n")}
      export const actors = [${Object.keys(modes).join()}, Counter]`,
    )
  const Cart = "multiMaster({ conflicts: lastWriteWins() })"
  using project = new Project({ ...files, "actors.ts": withClasses({ Cart }) })
  await using dev = await startDev(project)
  expect(dev.output.stdout).toContain("group    main: multi-master on 3 replicas, for Cart\n")
  expect(await dev.counter.add()).toBe(1)
  project.write("actors.ts", withClasses({ Payment: WITH_PRIMARY, Cart }))
  await expect
    .poll(() => dev.output.stdout, LONG_POLL)
    .toContain("main-primary-backup: primary-backup on 3 replicas, for Payment")
  expect(await dev.counter.add()).toBe(2)
  const page = await fetch(`${dev.page}status.json?group=main-primary-backup`)
  expect(await page.json()).toMatchObject({ group: "main-primary-backup" })
})

it("leaves no process behind when killed, and keeps state and addresses until --fresh", async () => {
  using project = new Project(counterFiles())
  await using first = await startDev(project)
  expect(await first.counter.add()).toBe(1)
  expect(await project.run("dev", "actors.ts", "--fresh")).toMatchObject({ code: 3, stdout: "" })
  const children = () => processes().filter(({ parent }) => parent === first.child.pid)
  for (const { pid } of children()
    .filter(({ line }) => line.endsWith("main.js"))
    .slice(1))
    process.kill(pid, "SIGKILL")
  await first.waitForOutput("exited. Restarting it")
  expect(await first.counter.add()).toBe(2)
  const pids = children().map(({ pid }) => pid)
  expect(pids.length).toBeGreaterThanOrEqual(4)
  first.child.kill("SIGKILL")
  await expect.poll(() => processes().filter(({ pid }) => pids.includes(pid)), LONG_POLL).toEqual([])

  project.write("step.ts", "export const STEP = 10")
  await using second = await startDev(project)
  expect(second.output.stdout).toBe(first.output.stdout)
  expect(await second.counter.add()).toBe(12)
  second.child.kill("SIGINT")
  expect((await second.ended).code).toBe(0)

  await using third = await startDev(project, "--fresh")
  expect(await third.counter.add()).toBe(10)
})

/** Lists the running processes, without zombies. */
function processes() {
  return execFileSync("ps", ["-Awwo", "pid=,ppid=,stat=,args="], { encoding: "utf8" })
    .trim()
    .split("\n")
    .flatMap((line) => {
      const [pid, parent, state] = line.trim().split(/\s+/)
      return state?.[0] === "Z" ? [] : [{ pid: Number(pid), parent: Number(parent), line }]
    })
}
