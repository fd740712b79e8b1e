import { runInNewContext } from "node:vm"
import { expect, it } from "vitest"
import { classifyContextParameter } from "../src/context-usage.ts"

it.each([
  ["m(a, context) { return context.now }", "context"],
  ["m({ a, b }, ctx) { const { now, key } = ctx }", "context"],
  ["m(a = f(1, 2), context) { log(context) }", "either"],
  ["m(a, { now, id: mine }) {}", "either"],
  ["m(a, world) { return `${world.key}: world` /* world.x */ }", "either"],
  ["m(a, world) { return world?.now }", "either"],
  ["m(a, world) { this.stamp([a, 1], world) } stamp(x, c) { this.at = c.now }", "either"],
  ["m(a, t) { f(t) }", "either"],
  ["m(a, unused) { return { unused: this.unused } }", "either"],
  ["m(a, coupon) { return discount(a, coupon) }", "unknown"],
  ["m(a, coupon) { return coupon ? 1 : 2 }", "argument"],
  ["m(a, coupon) { if (coupon) this.used = coupon.id }", "argument"],
  ["m(a, coupon) { this.used = coupon?.id }", "argument"],
  ["m(a, coupon = null) { f(coupon) }", "argument"],
  ["m(a, note) { this.note = note }", "argument"],
  ["m(a, x) { this.items.push(x) }", "argument"],
  ["m(a, { code }) {}", "argument"],
  ["m(a, context) { return context?.locale }", "argument"],
  ["m(a, coupon) { this.use(coupon) } use(c) { return c.code }", "argument"],
  ["m(a, context) { context.log.info(`${a}`) }", "context"],
  ["m(a, context) { const { log } = context; log.warn(a) }", "context"],
  ["m(a, context) { const out = context.log; out.debug(a) }", "context"],
  ["m(a, { log: out }) { out.error(a) }", "either"],
  ["m(a, context) { this.lines = context.log }", "argument"],
  ["m(a, context) { return context.log.error }", "argument"],
  ["m(a, entry) { log.info(entry.log) }", "argument"],
  ["m(a, { log }) { this.log.info(log) }", "argument"],
])("classifies the second parameter of %s as %s", (source, role) => {
  const { prototype } = runInNewContext(`(class { ${source} })`)
  expect(classifyContextParameter(prototype.m, 1, { prototype, messaging: false })).toBe(role)
})
