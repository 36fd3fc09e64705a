package store

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"strings"

	"github.com/minio/minio-go/v7/pkg/credentials"
)

// hostRole returns the source of credentials that the environment names, in the order of the AWS tools. A failure never
// leads to the next source, whose role may have other rights.
func hostRole(region string) issuer {
	name, role := "the instance metadata service", credentials.IAM{Region: region}
	transport := &http.Transport{DisableKeepAlives: true} // without a proxy, which would see the credentials
	client := &http.Client{Transport: transport}
	switch {
	case os.Getenv("AWS_WEB_IDENTITY_TOKEN_FILE") != "":
		name, role.Endpoint = "the web identity token", os.Getenv("AWS_ENDPOINT_URL_STS")
		transport.Proxy = http.ProxyFromEnvironment
	case cmp.Or(os.Getenv("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI"), os.Getenv("AWS_CONTAINER_CREDENTIALS_FULL_URI")) != "":
		name = "the container endpoint"
	case strings.EqualFold(os.Getenv("AWS_EC2_METADATA_DISABLED"), "true"):
		return issuer{name: name, issue: func(context.Context) (credentials.Value, error) {
			return credentials.Value{}, errors.New("AWS_EC2_METADATA_DISABLED is set")
		}}
	default:
		role.Endpoint = strings.TrimSuffix(os.Getenv("AWS_EC2_METADATA_SERVICE_ENDPOINT"), "/")
		client.Transport = metadataVersion2{transport}
	}
	return issuer{name: name, issue: func(ctx context.Context) (credentials.Value, error) {
		v, err := role.RetrieveWithCredContext(&credentials.CredContext{Client: client, Context: ctx})
		if refusal, is := errors.AsType[credentials.ErrorResponse](err); is { // its message may quote the token
			err = fmt.Errorf("STS answered %s", refusal.STSError.Code)
		} else if errors.Is(err, errNoToken) {
			err = errNoToken
		}
		return v, err
	}}
}

var errNoToken = errors.New("it does not answer: set credentials_file, or allow 2 hops if this is a container on an instance")

// metadataVersion2 refuses requests without a session token. minio-go falls back to version 1 after a timeout.
type metadataVersion2 struct{ next http.RoundTripper }

func (m metadataVersion2) RoundTrip(req *http.Request) (*http.Response, error) {
	if req.Method == http.MethodGet && req.Header.Get(credentials.TokenRequestHeader) == "" {
		return nil, errNoToken
	}
	return m.next.RoundTrip(req)
}

// RoleFiles returns the files with tokens for the role of the host. A name is empty if its variable is not set.
func RoleFiles() []string {
	return []string{os.Getenv("AWS_WEB_IDENTITY_TOKEN_FILE"), os.Getenv("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE")}
}
