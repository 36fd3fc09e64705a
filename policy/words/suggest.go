package words

import "strings"

// Suggest returns the known name that the user probably meant, or "" if none is similar. It accepts
// one typing error per three letters.
func Suggest(found string, known []string) string {
	const longest = 64
	a := []rune(strings.ToLower(found))
	if len(a) > longest {
		return ""
	}
	best, least := "", 1+max(1, len(a)/3)
	for _, w := range known {
		b := []rune(strings.ToLower(w))
		if len(b) > longest || w == found {
			continue
		}
		if d := editDistance(a, b); d < least && d < max(len(a), len(b), 1) {
			best, least = w, d
		}
	}
	return best
}

// editDistance returns the number of insertions, deletions, substitutions and swaps of neighbors
// that turn a into b (Damerau-Levenshtein distance, optimal string alignment).
func editDistance(a, b []rune) int {
	before := make([]int, len(b)+1)
	row := make([]int, len(b)+1)
	next := make([]int, len(b)+1)
	for j := range row {
		row[j] = j
	}
	for i := range a {
		next[0] = i + 1
		for j := range b {
			change := 1
			if a[i] == b[j] {
				change = 0
			}
			next[j+1] = min(row[j+1]+1, next[j]+1, row[j]+change)
			if i > 0 && j > 0 && a[i] == b[j-1] && a[i-1] == b[j] {
				next[j+1] = min(next[j+1], before[j-1]+1)
			}
		}
		before, row, next = row, next, before
	}
	return row[len(b)]
}
