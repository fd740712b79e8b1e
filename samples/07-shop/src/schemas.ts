import { z } from "zod"

// Callers and replicas check each call against these schemas, and the HTTP gateway publishes them.

/** The key of a product, a shopper or an order. */
export const Key = z.string().min(1).max(128)
export const Count = z.int().min(1).max(1_000_000)
export const Cents = z.int().min(0).max(100_000_000)
/** A sum of counts or of cents. */
export const Total = z.int().min(0)
export const Nothing = z.void()

/** Quantity by product. */
export const Items = z.record(Key, Total)
export type Items = Readonly<z.infer<typeof Items>>

/** The time for which an unconfirmed order holds its products. */
export const Seconds = z.int().min(1).max(3600).default(600)

/** The result of a checkout. */
export const Receipt = z.object({ walletCents: Total, cardCents: Total })
export type Receipt = Readonly<z.infer<typeof Receipt>>
