package kubernetes

import (
	"context"
	"encoding/json"
	"testing"

	"github.com/stretchr/testify/require"
	admissionv1 "k8s.io/api/admission/v1"
	policyv1 "k8s.io/api/policy/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

func TestCallThatHasTimedOutIsNoProof(t *testing.T) {
	over, cancel := context.WithCancel(t.Context())
	cancel()
	for ctx, want := range map[context.Context]bool{t.Context(): true, over: false} {
		a := &admission{}
		isCalled, err := a.isCalledFor(func(annotations map[string]string) (err error) {
			request := &admissionv1.AdmissionRequest{Kind: metav1.GroupVersionKind{Kind: "Eviction"}}
			request.Object.Raw, err = json.Marshal(policyv1.Eviction{ObjectMeta: metav1.ObjectMeta{Annotations: annotations}})
			_, _ = a.mutate(ctx, request)
			return err
		})
		require.NoError(t, err)
		require.Equal(t, want, isCalled)
	}
}
