package words

import (
	"fmt"
	"slices"
	"strings"
)

// Message is a statement for operators. Short screens omit or fold its raw error.
type Message struct {
	Text   string `json:"text" doc:"an object and its state"`
	Error  string `json:"error,omitempty" doc:"the raw error of a driver, a store or a program"`
	Remedy string `json:"remedy,omitempty" doc:"the next step"`
}

// Plain returns a message that has only a text.
func Plain(text string) Message { return Message{Text: text} }

// Plainf is like Plain, but formats the text.
func Plainf(format string, args ...any) Message { return Plain(fmt.Sprintf(format, args...)) }

// Failure returns a message with a raw error, which must not be nil.
func Failure(text string, err error) Message { return Message{Text: text, Error: OneLine(err.Error())} }

// IsZero reports whether the message is empty.
func (m Message) IsZero() bool { return m == Message{} }

// Of returns the message with the name of its object in front.
func (m Message) Of(object string) Message {
	m.Text = Clauses(": ", object, m.Text)
	return m
}

// Brief returns the message as one line, without its raw error.
func (m Message) Brief() string { return Clauses(": ", m.Text, m.Remedy) }

// String returns the whole message as one line.
func (m Message) String() string { return Clauses(": ", m.Text, m.Error, m.Remedy) }

// Line returns messages as one line, each once.
func Line(messages []Message) string { return Clauses("; ", Each(Unique(messages), Message.String)...) }

// Briefs is like Line, but omits the raw errors.
func Briefs(messages []Message) string {
	return Clauses("; ", Unique(Each(messages, Message.Brief))...)
}

// Errors returns the raw errors of messages as one line, each once.
func Errors(messages []Message) string {
	return Clauses("; ", Unique(Each(messages, func(m Message) string { return m.Error }))...)
}

// Clauses joins the texts that are not empty.
func Clauses(separator string, texts ...string) string {
	return strings.Join(slices.DeleteFunc(slices.Clone(texts), func(text string) bool { return text == "" }), separator)
}
