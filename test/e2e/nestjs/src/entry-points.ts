// Compiled under each module resolution. An import that became `any` would leave its directive unused.
import { connect } from "lockstep"
import { createGroup } from "lockstep/admin"
import { develop } from "lockstep/develop"
import { connectDynamic } from "lockstep/dynamic"
import { createGateway } from "lockstep/gateway"
import { LockstepModule } from "lockstep/nest"
import { ReplicaProcess } from "lockstep/replica"
import { createInMemoryClient } from "lockstep/testing"
import { YDoc } from "lockstep/yjs"

export function misuse(): void {
  // @ts-expect-error
  connect({ servers: 4222 })
  // @ts-expect-error
  createGroup({ servers: 4222 })
  // @ts-expect-error
  develop([7])
  // @ts-expect-error
  connectDynamic({ servers: 4222 })
  // @ts-expect-error
  createGateway({ callers: "open", connect: { servers: 4222 } })
  // @ts-expect-error
  LockstepModule.forRoot({ servers: 4222 })
  // @ts-expect-error
  new ReplicaProcess({})
  // @ts-expect-error
  createInMemoryClient([]).missing
  // @ts-expect-error
  new YDoc().doc.missing
}
