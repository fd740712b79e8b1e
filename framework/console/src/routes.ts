import { errorMessageOf } from "@lockstep/operator/text"
import { type Context, Hono } from "hono"
import { bodyLimit } from "hono/body-limit"
import type { ContentfulStatusCode } from "hono/utils/http-status"
import { PAGE_SCRIPT, PAGE_STYLE } from "./browser-files.ts"
import { submitCall } from "./call.ts"
import { submitCancel } from "./cancel.ts"
import { guard } from "./guard.ts"
import { renderPage, type Surroundings, type View } from "./layout.ts"
import type { Query } from "./links.ts"
import { submitRunAction } from "./run-actions.ts"
import { NotFound, selectGroup, type Sources } from "./sources.ts"
import { actorView } from "./views/actor.ts"
import { actorsView, findActor } from "./views/actors.ts"
import { callsView } from "./views/calls.ts"
import { classesView } from "./views/classes.ts"
import { deadLettersView } from "./views/dead-letters.ts"
import { dissentView } from "./views/dissent.ts"
import { dissentsView } from "./views/dissents.ts"
import { errorsView } from "./views/errors.ts"
import { overviewView } from "./views/overview.ts"
import { runView } from "./views/run.ts"
import { runActionView } from "./views/run-action.ts"
import { runsView } from "./views/runs.ts"
import { sqlView, submitSql } from "./views/sql.ts"
import { traceView } from "./views/trace.ts"
import { describeFailure, emptyState, link, live } from "./components.ts"

/** The views by path. None of them changes an actor. */
const VIEWS: Readonly<Record<string, (sources: Sources, query: Query) => View | Promise<View>>> = {
  "/": overviewView,
  "/classes": classesView,
  "/actors": actorsView,
  "/actor": actorView,
  "/sql": sqlView,
  "/runs": runsView,
  "/runs/change": runActionView,
  "/run": runView,
  "/calls": callsView,
  "/errors": errorsView,
  "/trace": traceView,
  "/dead-letters": deadLettersView,
  "/dissents": dissentsView,
  "/dissent": dissentView,
}

/** The forms' handlers by path. Each returns the address that shows its outcome. */
const FORMS = { "/call": submitCall, "/cancel": submitCancel, "/runs/change": submitRunAction }

const FORM_BYTES_MAX = 4 * 1024 * 1024

export function createRoutes(sources: Sources): Hono {
  const show = async (context: Context, view: View, status: ContentfulStatusCode = 200): Promise<Response> =>
    context.html(renderPage(view, await surroundingsOf(sources)), status)
  const app = new Hono()
  app.use(guard)
  for (const [path, view] of Object.entries(VIEWS))
    app.get(path, async (context) => show(context, await view(sources, queryOf(context))))
  app.get("/find", async (context) => context.redirect(await findActor(sources, queryOf(context)), 303))
  app.get("/status.json", async (context) =>
    context.json(selectGroup(await sources.groups.fresh(), queryOf(context)["group"])),
  )
  app.get("/page.js", (context) =>
    context.body(PAGE_SCRIPT, 200, { "content-type": "text/javascript; charset=utf-8" }),
  )
  app.get("/page.css", (context) =>
    context.body(PAGE_STYLE, 200, { "content-type": "text/css; charset=utf-8" }),
  )
  const limit = bodyLimit({
    maxSize: FORM_BYTES_MAX,
    onError: (context) => context.text("The arguments are larger than 4 MiB. Nothing was called.", 413),
  })
  for (const [path, submit] of Object.entries(FORMS))
    app.post(path, limit, async (context) => {
      if (sources.callerName === undefined)
        return context.text(
          "This console is read-only. Nothing was called. Start it with --page-caller.",
          403,
        )
      const form = new URLSearchParams(await context.req.text())
      return context.redirect(await submit(sources, queryOf(context), form), 303)
    })
  app.post("/sql", limit, async (context) => {
    const form = new URLSearchParams(await context.req.text())
    const answer = await submitSql(sources, form, context.req.raw.signal)
    return "headers" in answer ? context.body(answer.text, 200, answer.headers) : show(context, answer)
  })
  app.get("*", () => {
    throw new NotFound("The console has no page at this address.")
  })
  app.notFound((context) => context.text("Only GET and HEAD are allowed.", 405, { allow: "GET, HEAD" }))
  app.onError((cause, context) => {
    const status = cause instanceof NotFound ? 404 : 503
    if (context.req.path === "/status.json") return context.text(errorMessageOf(cause), status)
    return show(context, { ...problemView(cause), isWaiting: context.req.method === "GET" }, status)
  })
  return app
}

function queryOf(context: Context): Query {
  return Object.fromEntries(new URL(context.req.url).searchParams)
}

async function surroundingsOf(sources: Sources): Promise<Surroundings> {
  const [groups = [], activity, dissents = []] = await Promise.all([
    sources.groups.peek(),
    sources.activity.peek(),
    sources.dissents.peek(),
  ])
  const outboxes = groups.flatMap(({ messaging = [] }) => messaging)
  return {
    groups,
    counts: {
      Runs: outboxes.reduce((sum, { suspendedRuns }) => sum + suspendedRuns, 0),
      Errors: activity?.errors.length ?? 0,
      "Dead letters": outboxes.reduce((sum, { deadLetters }) => sum + deadLetters, 0),
      Dissents: dissents.flatMap((list) => list.dissents).length,
    },
    access: sources.callerName === undefined ? "Read-only" : `Calls as ${sources.callerName}`,
  }
}

/** Explains why a view cannot be shown. */
function problemView(cause: unknown): View {
  if (cause instanceof NotFound)
    return {
      section: undefined,
      title: "Not found",
      body: emptyState("search", cause.message, link("/", "Go to the overview")),
    }
  return {
    section: undefined,
    title: "Not available",
    body: live("problem", emptyState("warning", "The console cannot read this now", describeFailure(cause))),
  }
}
