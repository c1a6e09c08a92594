package dryrun

import (
	"errors"
	"testing"

	"github.com/stretchr/testify/require"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
)

func TestOnlyTheRefusalOfAQuotaCountsAsOne(t *testing.T) {
	const quota = "exceeded quota: team, requested: requests.memory=2Gi, used: requests.memory=1Gi, limited: requests.memory=2Gi"
	forbid := func(words string) error {
		return apierrors.NewForbidden(corev1.Resource("pods"), "web-x7k2p", errors.New(words))
	}

	require.True(t, IsOverQuota(forbid(quota)))
	require.False(t, IsOverQuota(forbid("ValidatingAdmissionPolicy 'cap' denied request: the team "+quota+" has too much")), "a policy quotes a label")
	require.False(t, IsOverQuota(forbid("failed quota: team: must specify limits.cpu")))
	require.False(t, IsOverQuota(apierrors.NewBadRequest(forbid(quota).Error())))
}
