package api

import (
	"context"
	"net/http"
	"path"
	"reflect"
	"strings"
	"time"

	"github.com/danielgtaylor/huma/v2"
	"github.com/danielgtaylor/huma/v2/adapters/humago"
)

const (
	maxBody     = 64 << 10         // bytes of a request
	bodyTimeout = 5 * time.Second  // for reading the body of a request
	opTimeout   = 50 * time.Second // for an operation; less than writeTimeout
	// longTimeout replaces opTimeout for the checks of a plan, which may list a long log in a store,
	// and for reloads, which may sign large zones.
	longTimeout = 6 * time.Minute
)

// longKey marks an operation that has longTimeout.
const longKey = "long"

// long returns an operation with longTimeout.
func long(op huma.Operation) huma.Operation {
	op.Metadata[longKey] = true
	return op
}

// roleKey is the OpenAPI extension with the role that an operation needs.
const roleKey = "x-pharos-role"

// handlers implements the operations on a Backend.
type handlers struct{ backend Backend }

// newAPI registers all operations on the mux and returns their description.
func newAPI(mux *router, b Backend) huma.API {
	config := huma.Config{
		OpenAPI: &huma.OpenAPI{
			OpenAPI: "3.1.0",
			Info: &huma.Info{
				Title:       "Pharos node",
				Version:     b.Version().Version,
				Description: "State of a node and operator orders. The author of an order is the authenticated caller: the user of the Unix socket, the client certificate or the bearer token.",
				License:     &huma.License{Name: "Apache-2.0", Identifier: "Apache-2.0"},
			},
			Components: &huma.Components{
				Schemas: huma.NewMapRegistry("#/components/schemas/", schemaName),
				SecuritySchemes: map[string]*huma.SecurityScheme{
					"token":       {Type: "http", Scheme: "bearer", Description: "a token from api.tokens_file"},
					"certificate": {Type: "mutualTLS", Description: "a client certificate; api.clients has the role of its common name"},
				},
			},
			Security: []map[string][]string{{"token": {}}, {"certificate": {}}},
		},
		OpenAPIPath:                  "/openapi",
		Formats:                      huma.DefaultFormats,
		DefaultFormat:                "application/json",
		RejectUnknownQueryParameters: true,
	}
	api := humago.New(mux, config)
	api.UseMiddleware(authorize(api))
	h := handlers{b}
	h.registerStatus(api)
	h.registerConfig(api)
	h.registerOrders(api)
	h.registerZones(api)
	h.registerZoneStatus(api)
	h.registerCluster(api)
	h.registerAudit(api)
	h.registerEvents(api)
	h.registerReplication(api)
	h.registerPlans(api)
	describeErrors(api)
	return api
}

// schemaName returns the name of a type in the description, which begins with the type's package. Several packages have a
// type Status.
func schemaName(t reflect.Type, hint string) string {
	name := huma.DefaultSchemaNamer(t, hint)
	for t.Kind() == reflect.Pointer || t.Kind() == reflect.Slice {
		t = t.Elem()
	}
	_, pkg, ours := strings.Cut(t.PkgPath(), "/pharos/")
	pkg = path.Base(strings.TrimSuffix(pkg, "/objects")) // for clients, its types belong to replication
	if !ours || pkg == "api" || strings.EqualFold(pkg, name) {
		return name
	}
	return strings.ToUpper(pkg[:1]) + pkg[1:] + name
}

// newOperation returns the description of an operation with the common settings.
func newOperation(role Role, method, path, id, summary, text string, errs ...int) huma.Operation {
	return huma.Operation{
		OperationID: id, Method: method, Path: path, Summary: summary,
		Description:     text + " Needs the role " + role.String() + ".",
		Extensions:      map[string]any{roleKey: role.String()},
		Metadata:        map[string]any{roleKey: role},
		Errors:          append([]int{http.StatusUnauthorized, http.StatusForbidden, http.StatusServiceUnavailable}, errs...),
		MaxBodyBytes:    maxBody,
		BodyReadTimeout: bodyTimeout,
	}
}

// authorize rejects callers without the role that an operation needs.
func authorize(api huma.API) func(huma.Context, func(huma.Context)) {
	return func(ctx huma.Context, next func(huma.Context)) {
		op := ctx.Operation()
		need, _ := op.Metadata[roleKey].(Role)
		caller, err := CallerOf(ctx.Context())
		if err == nil {
			err = caller.Authorize(need, op.OperationID)
		}
		_, w := humago.Unwrap(ctx)
		if err != nil {
			writeError(w, err)
			return
		}
		timeout := opTimeout
		if op.Metadata[longKey] != nil && http.NewResponseController(w).SetWriteDeadline(time.Now().Add(longTimeout+writeTimeout)) == nil {
			timeout = longTimeout
		}
		limited, cancel := context.WithTimeout(ctx.Context(), timeout)
		defer cancel()
		next(huma.WithContext(ctx, limited))
	}
}

// describeErrors documents the body of error responses.
func describeErrors(api huma.API) {
	spec := api.OpenAPI()
	schema := spec.Components.Schemas.Schema(reflect.TypeFor[Error](), true, "Error")
	for _, path := range spec.Paths {
		for _, op := range []*huma.Operation{path.Get, path.Post} {
			if op == nil {
				continue
			}
			for code, r := range op.Responses {
				if strings.HasPrefix(code, "4") || strings.HasPrefix(code, "5") {
					r.Content = map[string]*huma.MediaType{"application/problem+json": {Schema: schema}}
				}
			}
		}
	}
}

// body is a request or response with T as JSON.
type body[T any] struct{ Body T }

// register adds an operation, whose handler gets the authenticated caller.
func register[I, O any](api huma.API, op huma.Operation, handle func(ctx context.Context, caller Caller, in *I) (O, error)) {
	huma.Register(api, op, func(ctx context.Context, in *I) (*body[O], error) {
		caller, err := CallerOf(ctx)
		if err != nil {
			return nil, err
		}
		out, err := handle(ctx, caller, in)
		if err != nil {
			return nil, ToError(err)
		}
		return &body[O]{out}, nil
	})
}

// registerRead adds an operation that returns a part of the node's state and has no parameters.
func registerRead[O any](api huma.API, path, id, summary, text string, read func(context.Context) (O, error)) {
	register(api, newOperation(Read, http.MethodGet, path, id, summary, text),
		func(ctx context.Context, _ Caller, _ *struct{}) (O, error) { return read(ctx) })
}
