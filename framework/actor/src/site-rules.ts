import { CURRENT_RULES, type ExecutionRules, type WorkflowRules } from "./execution-rules.ts"
import { SITE_RULES_5, type SiteRules } from "./user-code.ts"

export function siteRulesOf(rules: ExecutionRules | WorkflowRules): SiteRules | undefined {
  return ("version" in rules ? rules.version >= 5 : rules === CURRENT_RULES) ? SITE_RULES_5 : undefined
}
