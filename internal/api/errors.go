package api

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"

	"github.com/danielgtaylor/huma/v2"

	"github.com/scloudstack/pharos/internal/summary"
	"github.com/scloudstack/pharos/policy"
)

// ErrorKind selects the status of a response. A Backend returns errors that wrap an ErrorKind,
// *policy.Refusal (409, with the name of the safety rule) or *Rejected (422, with positions). Other
// errors are failures of the node (500).
type ErrorKind string

// The kinds of errors.
const (
	ErrNotFound    ErrorKind = "not found"               // 404: there is no such name, zone or alarm
	ErrInvalid     ErrorKind = "invalid"                 // 422: the text names the expected values
	ErrConflict    ErrorKind = "conflict"                // 409: valid, but not possible now
	ErrUnavailable ErrorKind = "temporarily unavailable" // 503: the disk is not writable, or the node is stopping
)

func (k ErrorKind) Error() string { return string(k) }

// Errorf is like fmt.Errorf, but the error also wraps k, which is not a part of its text.
func (k ErrorKind) Errorf(format string, args ...any) error {
	return kindError{fmt.Errorf(format, args...), k}
}

type kindError struct {
	error
	kind ErrorKind
}

func (e kindError) Unwrap() []error { return []error{e.error, e.kind} }

// Error is the body of every error response: problem details (RFC 9457) with the fields of this
// API.
type Error struct {
	huma.ErrorModel
	Rule       string          `json:"rule,omitempty" doc:"safety rule that rejected the order" example:"last-endpoint"`
	BreakGlass bool            `json:"break_glass,omitempty" doc:"break_glass with the name of the rule overrides it"`
	Pending    bool            `json:"pending,omitempty" doc:"a copy for the order is still running: repeat the request on this node to wait for it"`
	Command    string          `json:"command,omitempty" doc:"next step: a command that removes the obstacle or corrects the order"`
	Problems   policy.Problems `json:"problems,omitempty" doc:"problems in files, with their positions"`
}

func newError(status int, format string, args ...any) *Error {
	e := &Error{}
	e.Status, e.Title, e.Detail = status, http.StatusText(status), fmt.Sprintf(format, args...)
	return e
}

// Error returns the detail and the problems of the request.
func (e *Error) Error() string {
	var b strings.Builder
	b.WriteString(e.Detail)
	for _, d := range e.Errors {
		b.WriteString("; " + strings.TrimPrefix(d.Location+": ", ": ") + d.Message)
	}
	if b.Len() == 0 {
		return fmt.Sprintf("%d %s", e.Status, e.Title)
	}
	return b.String()
}

// ToError converts an error of a Backend, which is not nil, to an error response.
func ToError(err error) *Error {
	var (
		sent     *Error
		refusal  *policy.Refusal
		invalid  *policy.InvalidOrder
		rejected *Rejected
	)
	switch {
	case errors.As(err, &sent):
		return sent
	case errors.As(err, &refusal):
		e := newError(http.StatusConflict, "%s", refusal.Text)
		e.Rule, e.BreakGlass, e.Pending = refusal.Rule, refusal.Bypassable, refusal.Pending
		if refusal.Remedy != nil {
			e.Command = summary.Describe(*refusal.Remedy).Command
		}
		return e
	case errors.As(err, &rejected):
		e := newError(http.StatusUnprocessableEntity, "%s was rejected; the previous one stays in use", rejected.Subject)
		e.Problems = rejected.Problems
		return e
	case errors.Is(err, ErrNotFound):
		return newError(http.StatusNotFound, "%s", err)
	case errors.Is(err, ErrInvalid):
		e := newError(http.StatusUnprocessableEntity, "%s", err)
		if errors.As(err, &invalid) {
			e.Command = summary.Describe(invalid.Meant).Command
		}
		return e
	case errors.Is(err, ErrConflict):
		return newError(http.StatusConflict, "%s", err)
	case errors.Is(err, ErrUnavailable):
		return newError(http.StatusServiceUnavailable, "%s", err)
	case errors.Is(err, context.Canceled):
		return newError(http.StatusServiceUnavailable, "the request was canceled: %s", err)
	case errors.Is(err, context.DeadlineExceeded):
		return newError(http.StatusServiceUnavailable, "the node did not answer in time: %s", err)
	default:
		return newError(http.StatusInternalServerError, "%s", err)
	}
}

// Rejected is the error for input that was rejected completely. It lists all problems.
type Rejected struct {
	Subject  string // "configuration /etc/pharos/pharos.yaml", "zone shop.example."
	Problems policy.Problems
}

func (r *Rejected) Error() string {
	if len(r.Problems) == 0 {
		return r.Subject + " was rejected"
	}
	s := r.Subject + " was rejected: " + r.Problems[0].String()
	if len(r.Problems) > 1 {
		s += " (and more)"
	}
	return s
}
