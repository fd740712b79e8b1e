import { printStderr } from "../subcommand.ts"
import type { DevStateFolder } from "./folder.ts"
import type { GroupRequirements } from "./probe.ts"

/** File that records the modes and number of replicas, such as `state-machine on 3 replicas`. */
const SHAPE_FILE = "shape"
/** File that records every class that has run. Earlier versions of Lockstep, which ran one mode, did not write it. */
const CLASSES_FILE = "classes.json"
/** File that records the default group. Earlier versions of Lockstep always used `main`, and did not write it. */
const GROUP_FILE = "group"

/** Returns and records the default group. Saved state keeps its group, whose name is part of its messages and ids. */
export function chooseDefaultGroup(folder: DevStateFolder, wanted: string | undefined): string {
  const group = folder.read(SHAPE_FILE) === undefined ? (wanted ?? "main") : savedGroupOf(folder)
  if (wanted !== undefined && wanted !== group)
    printStderr(
      `The manifest names the group ${wanted}, but the saved state belongs to ${group}, so that name stays, also in \`allow\` lists. To switch, restart with --fresh, which deletes the state. lockstep export and lockstep import carry the actors over.`,
    )
  folder.write(GROUP_FILE, group)
  return group
}

function savedGroupOf(folder: DevStateFolder): string {
  return folder.read(GROUP_FILE) ?? "main"
}

/** Throws if the classes cannot use the saved state. A class of another mode may be added or removed. */
export function checkSavedState(folder: DevStateFolder, needs: GroupRequirements): void {
  const kept = folder.read(SHAPE_FILE)
  if (kept === undefined) return
  const before = readClasses(folder)
  const hasLostMode = before.length === 0 && !needs.classes.some(({ mode }) => kept.startsWith(`${mode} on `))
  if (hasLostMode || !kept.endsWith(` on ${needs.replicas} replicas`))
    throw new Error(
      `the saved state was created with ${kept}, but the classes now need ${shapeOf(needs)}. ${REMEDY}`,
    )
  for (const { type, mode, group } of needs.classes) {
    const earlier = before.find((one) => one.type === type && one.group === group)
    if (earlier !== undefined && earlier.mode !== mode)
      throw new Error(
        `the saved state of ${type} was created with ${earlier.mode}, but the class now uses ${mode}. ${REMEDY}`,
      )
  }
  const own = savedGroupOf(folder)
  for (const earlier of before.filter(({ messaging }) => messaging)) {
    const now = needs.classes.filter(
      ({ group = own, mode }) => group === (earlier.group ?? own) && mode === earlier.mode,
    )
    // Only the replicas know whether a class that has left had data.
    if (now.some(({ type }) => type === earlier.type) && !now.some(({ messaging }) => messaging))
      throw new Error(
        `the saved state holds the messages, timers and events of ${earlier.type}, but no class of its group has \`messaging: true\` any more. Put that option back, or restart with --fresh to delete the state.`,
      )
  }
}

const REMEDY = "Restart with --fresh to delete the state."

/** Records that the replicas have started with these classes. */
export function recordSavedState(folder: DevStateFolder, needs: GroupRequirements): void {
  // Only the last build's classes count as having messaging.
  const earlier = readClasses(folder).map((one) => Object.assign(one, { messaging: undefined }))
  const all = [...earlier, ...needs.classes].map((one) => JSON.stringify(one))
  folder.write(CLASSES_FILE, `[${[...new Set(all)].join(",")}]`)
  folder.write(SHAPE_FILE, shapeOf(needs))
}

function readClasses(folder: DevStateFolder): GroupRequirements["classes"] {
  return JSON.parse(folder.read(CLASSES_FILE) ?? "[]")
}

function shapeOf({ classes, replicas }: GroupRequirements): string {
  return `${[...new Set(classes.map(({ mode }) => mode))].join(", ")} on ${replicas} replicas`
}
