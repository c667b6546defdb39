"""The changes after which the condition `Effective` is computed again."""

from cp.runtime.settings.loader import load
from kube.api.cache import ALL_NAMESPACES
from kube.source.effects import EFFECTIVE, Effects, ref_of
from kube.source.translation import Condition
from mesh.features import version_record
from mesh.records import LAST_BACKUP
from mesh.resource import ResourceKey
from mesh.view import View


def test_finishing_an_upgrade_may_change_conditions_unlike_other_internal_records() -> None:
    effects = Effects(load(None, {}).config)
    overridden = Condition(EFFECTIVE, False, "Overridden", "")
    policy = ref_of(ResourceKey("MeshRetry", "default", "own"))
    effects.objects.replace(ALL_NAMESPACES, {policy: ("", (1, overridden))})
    for record, matters in ((version_record(), True), (LAST_BACKUP.resource(1), False)):
        assert effects.may_change(View.of([record]).changes_since(View.empty())) == matters
