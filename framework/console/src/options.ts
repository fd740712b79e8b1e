import type { ConnectionOptions } from "@lockstep/nats"
import type { ActivitySource, GroupOverview } from "@lockstep/operator/readers"
import type { ConnectOptions } from "@lockstep/runtime"

/** The settings of a console. It connects on first use, so it may start before the servers and replicas. */
export interface ConsoleOptions {
  /** 0 picks a free port. */
  readonly port: number
  /** Returns the current overview of one group, or of each group. The console shows exactly these groups. */
  readonly observer: { look(): Promise<GroupOverview | ReadonlyArray<GroupOverview>> }
  /** The operator's login, for state, dead letters and dissents. */
  readonly operator: Omit<ConnectionOptions, "name">
  /** The login for the calls of the console's form. Without it, the console is read-only. */
  readonly caller?: ConnectOptions | undefined
  /** The path of the manifest, for suggested commands. Without it, they name the servers. */
  readonly manifest?: string
  readonly activity?: ActivitySource | undefined
}
