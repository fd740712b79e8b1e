// The gateway depends on this workspace, so it is compiled later. Samples still import it as users do.
export * from "@lockstep/gateway"
