package judge

import "slices"

// judgeRestores checks that each restore has all orders that were acknowledged by its time, and none
// that began later.
func (v *verdict) judgeRestores() {
	for _, r := range v.Restores {
		name := r.Dataset + " to " + clock(r.From)
		v.applied[RestoreFailed]++
		if r.Error != "" {
			v.report(RestoreFailed, name, r.From, "the restore of %s failed: %s", name, r.Error)
			continue
		}
		v.applied[RestoreContent]++
		places := v.Rows
		if r.Site != "" {
			places = v.Files
		}
		missing := v.acknowledged(func(o Order) bool {
			inSource := r.Site == "" || o.File == r.Site
			return inSource && o.Ended.Before(r.From) && !slices.Contains(r.Orders, o.ID) && !v.givenUp(places, o, r.To)
		})
		if len(missing) > 0 {
			v.report(RestoreContent, name, r.From, "the restore of %s lacks %s", name, describe(missing))
		}
		late := slices.DeleteFunc(slices.Clone(v.Orders), func(o Order) bool { return !o.Began.After(r.To) || !slices.Contains(r.Orders, o.ID) })
		if len(late) > 0 {
			v.report(RestoreContent, name+" late", r.From, "the restore of %s has later %s", name, describe(late))
		}
	}
}
