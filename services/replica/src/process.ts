/** Alias of `lockstep/replica`, for code that imports it through this package. */
export * from "lockstep/replica"
