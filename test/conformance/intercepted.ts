import type {
  ClientInput,
  ClientOutput,
  ReplicaInput,
  ReplicationMode,
  SubmittedCall,
} from "@lockstep/replication"

/** Wraps a mode: a function per replica replaces each input with any number of inputs. */
export function withReplicaInputs(
  mode: ReplicationMode,
  create: () => (input: ReplicaInput) => ReadonlyArray<ReplicaInput>,
): ReplicationMode {
  return {
    ...mode,
    replica(options) {
      const [replica, replace] = [mode.replica(options), create()]
      const step = replica.step.bind(replica)
      replica.step = (input, now) => replace(input).flatMap((each) => step(each, now))
      return replica
    },
  }
}

interface ClientFilter {
  input?<Call extends SubmittedCall>(input: ClientInput<Call>): ClientInput<Call>
  output?<Call extends SubmittedCall>(output: ClientOutput<Call>): ClientOutput<Call>
}

/** Wraps a mode: `filter` replaces its clients' inputs and outputs. */
export function withClientFilter(mode: ReplicationMode, filter: ClientFilter): ReplicationMode {
  return {
    ...mode,
    client<Call extends SubmittedCall>(options: Parameters<ReplicationMode["client"]>[0]) {
      const client = mode.client<Call>(options)
      const step = client.step.bind(client)
      client.step = (input) =>
        step(filter.input?.(input) ?? input).map((each) => filter.output?.(each) ?? each)
      return client
    },
  }
}
