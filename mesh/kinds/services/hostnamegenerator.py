"""HostnameGenerator: generates host names for the destinations of the mesh."""

from mesh.errors import FieldError
from mesh.formats.dns_names import subdomain_errors
from mesh.formats.go_templates import AnyLabels, TemplateError, parse
from mesh.kinds.base import Kds, Kind, Model
from mesh.kinds.checks import Errors, set_fields
from mesh.kinds.common import Extension, LabelSelector
from mesh.reader import Reader
from mesh.resource import Resource


class Selector(Model):
    """The services that get a hostname. Set exactly one of the fields.

    Attributes:
        mesh_service: Selects MeshServices by their labels. An empty selector selects all.
        mesh_external_service: Selects MeshExternalServices by their labels. An empty selector selects all.
        mesh_multi_zone_service: Selects MeshMultiZoneServices by their labels. An empty selector selects all.
    """

    mesh_service: LabelSelector | None = None
    mesh_external_service: LabelSelector | None = None
    mesh_multi_zone_service: LabelSelector | None = None


class HostnameGenerator(Model, kw_only=True):
    """A template that gives each selected service a DNS hostname.

    Attributes:
        template: A Go template for the hostname, such as `{{ .DisplayName }}.svc.mesh.local`. It can use `.Name`,
            `.DisplayName`, `.Namespace`, `.Mesh`, `.Zone` and `label "KEY"`.
    """

    selector: Selector | None = None
    template: str
    extension: Extension | None = None


# An example destination for checking the template.
_SAMPLE = {
    "Name": "name",
    "DisplayName": "displayname",
    "Namespace": "namespace",
    "Mesh": "mesh",
    "Zone": "zone",
}
_TEMPLATE = "spec.template"


def validate(resource: Resource[HostnameGenerator], reader: Reader) -> Errors:
    generator = resource.spec
    yield from _template(generator.template)
    if generator.extension is not None and not generator.extension.type:
        yield FieldError("spec.extension.type", "must not be empty")
    if len(set_fields(generator.selector or Selector())) != 1:
        message = "exact one selector (meshService, meshExternalService) must be defined"
        yield FieldError("spec.selector", message)


def _template(text: str) -> Errors:
    """Check that a template parses, and renders to a valid DNS name for a sample service."""
    if not text:
        yield FieldError(_TEMPLATE, "must not be empty")
        return
    try:
        template = parse(text)
    except TemplateError as error:
        yield FieldError(_TEMPLATE, f"couldn't parse template: {error}")
        return
    try:
        rendered = template.render(_SAMPLE, AnyLabels())
    except TemplateError as error:
        yield FieldError(_TEMPLATE, f"couldn't render template with stub values: {error}")
        return
    for reason in subdomain_errors(rendered):
        message = f'template renders to "{rendered}" which is not a valid DNS name: {reason}'
        yield FieldError(_TEMPLATE, message)


HOSTNAME_GENERATOR = Kind(
    name="HostnameGenerator",
    scope="global",
    path="hostnamegenerators",
    short="hg",
    spec_type=HostnameGenerator,
    kds=Kds.GLOBAL_TO_ZONES | Kds.ZONE_TO_GLOBAL,
    validate=validate,
    example="""
        # MeshServices with the label team: shop also get a name such as backend.shop.internal.
        name: shop
        spec:
          selector:
            meshService: {matchLabels: {team: shop}}
          template: "{{ .DisplayName }}.shop.internal"
    """,
)
