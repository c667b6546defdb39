// Package conformance runs the unchanged conformance suite of the Gateway API. `make gateway-api` builds and starts it.
package conformance

import (
	"testing"

	"sigs.k8s.io/gateway-api/conformance"
)

func TestConformance(t *testing.T) {
	conformance.RunConformance(t)
}
