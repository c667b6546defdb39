# Made from the declarations by `python -m scripts.reference`. Do not edit.
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: accessrolebindings.kuma.io
  annotations:
    helm.sh/resource-policy: keep
    argocd.argoproj.io/sync-options: Delete=false,Prune=false,ServerSideApply=true
    kustomize.toolkit.fluxcd.io/prune: disabled
spec:
  group: kuma.io
  names:
    kind: AccessRoleBinding
    listKind: AccessRoleBindingList
    plural: accessrolebindings
    singular: accessrolebinding
    categories:
    - kuma
  scope: Cluster
  versions:
  - name: v1alpha1
    served: true
    storage: true
    subresources:
      status: {}
    additionalPrinterColumns:
    - name: Accepted
      type: string
      jsonPath: .status.conditions[?(@.type=="Accepted")].status
    - name: Reason
      type: string
      jsonPath: .status.conditions[?(@.type=="Accepted")].reason
    - name: Message
      type: string
      jsonPath: .status.conditions[?(@.type=="Accepted")].message
      priority: 1
    - name: Age
      type: date
      jsonPath: .metadata.creationTimestamp
    schema:
      openAPIV3Schema:
        type: object
        x-kubernetes-preserve-unknown-fields: true
        properties:
          apiVersion:
            type: string
          kind:
            type: string
          metadata:
            type: object
          spec:
            description: A grant of AccessRoles to users and groups.
            type: object
            x-kubernetes-preserve-unknown-fields: true
            properties:
              subjects:
                type: array
                items:
                  description: A user or a group that receives the roles.
                  type: object
                  x-kubernetes-preserve-unknown-fields: true
                  properties:
                    type:
                      description: 'Whether the subject is a single user or all members of a group. One of: Group, User.'
                      x-kubernetes-preserve-unknown-fields: true
                      nullable: true
                    name:
                      description: The name of the user or group, as it appears in user tokens.
                      x-kubernetes-preserve-unknown-fields: true
                      nullable: true
                  nullable: true
                nullable: true
              roles:
                description: The names of the AccessRoles to grant.
                type: array
                items:
                  x-kubernetes-preserve-unknown-fields: true
                  nullable: true
                nullable: true
          status:
            description: What the control plane has observed. The condition Accepted says whether the resource is in effect.
            type: object
            x-kubernetes-preserve-unknown-fields: true
            default:
              observedGeneration: -1
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: accessroles.kuma.io
  annotations:
    helm.sh/resource-policy: keep
    argocd.argoproj.io/sync-options: Delete=false,Prune=false,ServerSideApply=true
    kustomize.toolkit.fluxcd.io/prune: disabled
spec:
  group: kuma.io
  names:
    kind: AccessRole
    listKind: AccessRoleList
    plural: accessroles
    singular: accessrole
    categories:
    - kuma
  scope: Cluster
  versions:
  - name: v1alpha1
    served: true
    storage: true
    subresources:
      status: {}
    additionalPrinterColumns:
    - name: Accepted
      type: string
      jsonPath: .status.conditions[?(@.type=="Accepted")].status
    - name: Reason
      type: string
      jsonPath: .status.conditions[?(@.type=="Accepted")].reason
    - name: Message
      type: string
      jsonPath: .status.conditions[?(@.type=="Accepted")].message
      priority: 1
    - name: Age
      type: date
      jsonPath: .metadata.creationTimestamp
    schema:
      openAPIV3Schema:
        type: object
        x-kubernetes-preserve-unknown-fields: true
        properties:
          apiVersion:
            type: string
          kind:
            type: string
          metadata:
            type: object
          spec:
            description: A set of permissions, which AccessRoleBindings grant to users and groups.
            type: object
            x-kubernetes-preserve-unknown-fields: true
            properties:
              rules:
                type: array
                items:
                  description: A permission to perform some operations on some resources.
                  type: object
                  x-kubernetes-preserve-unknown-fields: true
                  properties:
                    access:
                      description: The operations that the rule allows.
                      type: array
                      items:
                        description: 'One of: CREATE, DELETE, GENERATE_DATAPLANE_TOKEN, GENERATE_USER_TOKEN, GENERATE_ZONE_CP_TOKEN,
                          GENERATE_ZONE_TOKEN, TAP, UPDATE, VIEW_CLUSTERS, VIEW_CONFIG_DUMP, VIEW_CONTROL_PLANE_METADATA,
                          VIEW_STATS.'
                        x-kubernetes-preserve-unknown-fields: true
                        nullable: true
                      nullable: true
                    types:
                      description: The resource kinds that the rule covers. If it is empty, all kinds, including secrets and
                        roles.
                      type: array
                      items:
                        x-kubernetes-preserve-unknown-fields: true
                        nullable: true
                      nullable: true
                    names:
                      description: The resource names that the rule covers. If it is empty, all names.
                      type: array
                      items:
                        x-kubernetes-preserve-unknown-fields: true
                        nullable: true
                      nullable: true
                    mesh:
                      description: The mesh that the rule covers, or `*` for any mesh. If it is empty, the rule also covers
                        resources that belong to no mesh.
                      x-kubernetes-preserve-unknown-fields: true
                      nullable: true
                    when:
                      description: Conditions on the contents, of which at least one must match. If it is empty, any contents
                        are allowed.
                      type: array
                      items:
                        description: A condition on the contents of a resource or token. All fields that are set must match.
                        type: object
                        x-kubernetes-preserve-unknown-fields: true
                        properties:
                          targetRef:
                            description: The pattern for a policy's top-level `targetRef`.
                            type: object
                            x-kubernetes-preserve-unknown-fields: true
                            properties:
                              kind:
                                description: 'The kind that the targetRef must have. One of: Dataplane, Mesh, MeshExternalService,
                                  MeshGateway, MeshHTTPRoute, MeshMultiZoneService, MeshService, MeshServiceSubset, MeshSubset.'
                                x-kubernetes-preserve-unknown-fields: true
                                nullable: true
                              name:
                                description: The name that the targetRef must have.
                                x-kubernetes-preserve-unknown-fields: true
                                nullable: true
                              namespace:
                                description: The namespace that the targetRef must have.
                                x-kubernetes-preserve-unknown-fields: true
                                nullable: true
                              labels:
                                description: The labels that the targetRef must have. It may have further ones.
                                type: object
                                additionalProperties:
                                  x-kubernetes-preserve-unknown-fields: true
                                  nullable: true
                                nullable: true
                              sectionName:
                                description: The `sectionName` that the targetRef must have.
                                x-kubernetes-preserve-unknown-fields: true
                                nullable: true
                              tags:
                                description: The tags that the targetRef must have. It may have further ones.
                                type: object
                                additionalProperties:
                                  x-kubernetes-preserve-unknown-fields: true
                                  nullable: true
                                nullable: true
                            nullable: true
                          to:
                            description: The pattern for the entries of a policy's `to`, and for the backends and mirrors
                              of a route.
                            type: object
                            x-kubernetes-preserve-unknown-fields: true
                            properties:
                              targetRef:
                                description: A pattern for the targetRefs that the rule allows. A field that is absent matches
                                  any value.
                                type: object
                                x-kubernetes-preserve-unknown-fields: true
                                properties:
                                  kind:
                                    description: 'The kind that the targetRef must have. One of: Dataplane, Mesh, MeshExternalService,
                                      MeshGateway, MeshHTTPRoute, MeshMultiZoneService, MeshService, MeshServiceSubset, MeshSubset.'
                                    x-kubernetes-preserve-unknown-fields: true
                                    nullable: true
                                  name:
                                    description: The name that the targetRef must have.
                                    x-kubernetes-preserve-unknown-fields: true
                                    nullable: true
                                  namespace:
                                    description: The namespace that the targetRef must have.
                                    x-kubernetes-preserve-unknown-fields: true
                                    nullable: true
                                  labels:
                                    description: The labels that the targetRef must have. It may have further ones.
                                    type: object
                                    additionalProperties:
                                      x-kubernetes-preserve-unknown-fields: true
                                      nullable: true
                                    nullable: true
                                  sectionName:
                                    description: The `sectionName` that the targetRef must have.
                                    x-kubernetes-preserve-unknown-fields: true
                                    nullable: true
                                  tags:
                                    description: The tags that the targetRef must have. It may have further ones.
                                    type: object
                                    additionalProperties:
                                      x-kubernetes-preserve-unknown-fields: true
                                      nullable: true
                                    nullable: true
                                nullable: true
                            nullable: true
                          from:
                            description: The pattern for the entries of a policy's `from`.
                            type: object
                            x-kubernetes-preserve-unknown-fields: true
                            properties:
                              targetRef:
                                description: A pattern for the targetRefs that the rule allows. A field that is absent matches
                                  any value.
                                type: object
                                x-kubernetes-preserve-unknown-fields: true
                                properties:
                                  kind:
                                    description: 'The kind that the targetRef must have. One of: Dataplane, Mesh, MeshExternalService,
                                      MeshGateway, MeshHTTPRoute, MeshMultiZoneService, MeshService, MeshServiceSubset, MeshSubset.'
                                    x-kubernetes-preserve-unknown-fields: true
                                    nullable: true
                                  name:
                                    description: The name that the targetRef must have.
                                    x-kubernetes-preserve-unknown-fields: true
                                    nullable: true
                                  namespace:
                                    description: The namespace that the targetRef must have.
                                    x-kubernetes-preserve-unknown-fields: true
                                    nullable: true
                                  labels:
                                    description: The labels that the targetRef must have. It may have further ones.
                                    type: object
                                    additionalProperties:
                                      x-kubernetes-preserve-unknown-fields: true
                                      nullable: true
                                    nullable: true
                                  sectionName:
                                    description: The `sectionName` that the targetRef must have.
                                    x-kubernetes-preserve-unknown-fields: true
                                    nullable: true
                                  tags:
                                    description: The tags that the targetRef must have. It may have further ones.
                                    type: object
                                    additionalProperties:
                                      x-kubernetes-preserve-unknown-fields: true
                                      nullable: true
                                    nullable: true
                                nullable: true
                            nullable: true
                          sources:
                            description: Accepted for compatibility. It never matches, because no kind has `sources`.
                            type: object
                            x-kubernetes-preserve-unknown-fields: true
                            properties:
                              match:
                                description: The tags that a selector must have. `*` in a value matches any text.
                                type: object
                                additionalProperties:
                                  x-kubernetes-preserve-unknown-fields: true
                                  nullable: true
                                nullable: true
                            nullable: true
                          destinations:
                            description: Accepted for compatibility. It never matches, because no kind has `destinations`.
                            type: object
                            x-kubernetes-preserve-unknown-fields: true
                            properties:
                              match:
                                description: The tags that a selector must have. `*` in a value matches any text.
                                type: object
                                additionalProperties:
                                  x-kubernetes-preserve-unknown-fields: true
                                  nullable: true
                                nullable: true
                            nullable: true
                          selectors:
                            description: The pattern for the `selectors` of a MeshGateway.
                            type: object
                            x-kubernetes-preserve-unknown-fields: true
                            properties:
                              match:
                                description: The tags that a selector must have. `*` in a value matches any text.
                                type: object
                                additionalProperties:
                                  x-kubernetes-preserve-unknown-fields: true
                                  nullable: true
                                nullable: true
                            nullable: true
                          dpToken:
                            description: A condition on the proxy tokens that may be generated.
                            type: object
                            x-kubernetes-preserve-unknown-fields: true
                            properties:
                              tags:
                                description: The tags and labels of an allowed token. The list must cover all that the token
                                  has.
                                type: array
                                items:
                                  description: A tag or label that the token must be limited to.
                                  type: object
                                  x-kubernetes-preserve-unknown-fields: true
                                  properties:
                                    name:
                                      description: The name of the tag or label.
                                      x-kubernetes-preserve-unknown-fields: true
                                      nullable: true
                                    value:
                                      description: The allowed value, or `*` for any.
                                      x-kubernetes-preserve-unknown-fields: true
                                      nullable: true
                                  nullable: true
                                nullable: true
                            nullable: true
                        nullable: true
                      nullable: true
                  nullable: true
                nullable: true
          status:
            description: What the control plane has observed. The condition Accepted says whether the resource is in effect.
            type: object
            x-kubernetes-preserve-unknown-fields: true
            default:
              observedGeneration: -1
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: containerpatches.kuma.io
  annotations:
    helm.sh/resource-policy: keep
    argocd.argoproj.io/sync-options: Delete=false,Prune=false,ServerSideApply=true
    kustomize.toolkit.fluxcd.io/prune: disabled
spec:
  group: kuma.io
  names:
    kind: ContainerPatch
    listKind: ContainerPatchList
    plural: containerpatches
    singular: containerpatch
    categories:
    - kuma
  scope: Namespaced
  versions:
  - name: v1alpha1
    served: true
    storage: true
    subresources:
      status: {}
    additionalPrinterColumns:
    - name: Age
      type: date
      jsonPath: .metadata.creationTimestamp
    schema:
      openAPIV3Schema:
        description: Changes the containers that are injected into pods. It must be in the system namespace.
        type: object
        x-kubernetes-preserve-unknown-fields: true
        properties:
          apiVersion:
            type: string
          kind:
            type: string
          metadata:
            type: object
          spec:
            type: object
            x-kubernetes-preserve-unknown-fields: true
            properties:
              sidecarPatch:
                type: array
                items:
                  description: An operation of JSON Patch (RFC 6902) on the container.
                  type: object
                  x-kubernetes-preserve-unknown-fields: true
                  properties:
                    op:
                      type: string
                    path:
                      type: string
                    from:
                      type: string
                    value:
                      type: string
                      description: A value in JSON.
              initPatch:
                type: array
                items:
                  description: An operation of JSON Patch (RFC 6902) on the container.
                  type: object
                  x-kubernetes-preserve-unknown-fields: true
                  properties:
                    op:
                      type: string
                    path:
                      type: string
                    from:
                      type: string
                    value:
                      type: string
                      description: A value in JSON.
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: hostnamegenerators.kuma.io
  annotations:
    helm.sh/resource-policy: keep
    argocd.argoproj.io/sync-options: Delete=false,Prune=false,ServerSideApply=true
    kustomize.toolkit.fluxcd.io/prune: disabled
spec:
  group: kuma.io
  names:
    kind: HostnameGenerator
    listKind: HostnameGeneratorList
    plural: hostnamegenerators
    singular: hostnamegenerator
    categories:
    - kuma
    shortNames:
    - hg
  scope: Namespaced
  versions:
  - name: v1alpha1
    served: true
    storage: true
    subresources:
      status: {}
    additionalPrinterColumns:
    - name: Accepted
      type: string
      jsonPath: .status.conditions[?(@.type=="Accepted")].status
    - name: Reason
      type: string
      jsonPath: .status.conditions[?(@.type=="Accepted")].reason
    - name: Message
      type: string
      jsonPath: .status.conditions[?(@.type=="Accepted")].message
      priority: 1
    - name: Age
      type: date
      jsonPath: .metadata.creationTimestamp
    schema:
      openAPIV3Schema:
        type: object
        x-kubernetes-preserve-unknown-fields: true
        properties:
          apiVersion:
            type: string
          kind:
            type: string
          metadata:
            type: object
          spec:
            description: A template that gives each selected service a DNS hostname.
            type: object
            x-kubernetes-preserve-unknown-fields: true
            properties:
              selector:
                description: The services that get a hostname. Set exactly one of the fields.
                type: object
                x-kubernetes-preserve-unknown-fields: true
                properties:
                  meshService:
                    description: Selects MeshServices by their labels. An empty selector selects all.
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                    properties:
                      matchLabels:
                        description: The labels that a resource must all have, with these values.
                        type: object
                        additionalProperties:
                          type: string
                          nullable: true
                        nullable: true
                    nullable: true
                  meshExternalService:
                    description: Selects MeshExternalServices by their labels. An empty selector selects all.
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                    properties:
                      matchLabels:
                        description: The labels that a resource must all have, with these values.
                        type: object
                        additionalProperties:
                          type: string
                          nullable: true
                        nullable: true
                    nullable: true
                  meshMultiZoneService:
                    description: Selects MeshMultiZoneServices by their labels. An empty selector selects all.
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                    properties:
                      matchLabels:
                        description: The labels that a resource must all have, with these values.
                        type: object
                        additionalProperties:
                          type: string
                          nullable: true
                        nullable: true
                    nullable: true
                nullable: true
              template:
                description: A Go template for the hostname, such as `{{ .DisplayName }}.svc.mesh.local`. It can use `.Name`,
                  `.DisplayName`, `.Namespace`, `.Mesh`, `.Zone` and `label "KEY"`.
                type: string
                nullable: true
              extension:
                description: A reference to an extension of the control plane.
                type: object
                x-kubernetes-preserve-unknown-fields: true
                properties:
                  type:
                    description: The name of the extension.
                    type: string
                    nullable: true
                  config:
                    description: The extension's settings, in any form.
                    x-kubernetes-preserve-unknown-fields: true
                    nullable: true
                nullable: true
          status:
            description: What the control plane has observed. The condition Accepted says whether the resource is in effect.
            type: object
            x-kubernetes-preserve-unknown-fields: true
            default:
              observedGeneration: -1
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: meshaccesslogs.kuma.io
  annotations:
    helm.sh/resource-policy: keep
    argocd.argoproj.io/sync-options: Delete=false,Prune=false,ServerSideApply=true
    kustomize.toolkit.fluxcd.io/prune: disabled
spec:
  group: kuma.io
  names:
    kind: MeshAccessLog
    listKind: MeshAccessLogList
    plural: meshaccesslogs
    singular: meshaccesslog
    categories:
    - kuma
    shortNames:
    - mal
  scope: Namespaced
  versions:
  - name: v1alpha1
    served: true
    storage: true
    subresources:
      status: {}
    additionalPrinterColumns:
    - name: Mesh
      type: string
      jsonPath: .metadata.labels.kuma\.io/mesh
    - name: Role
      type: string
      jsonPath: .metadata.labels.kuma\.io/policy-role
    - name: TargetRef Kind
      type: string
      jsonPath: .spec.targetRef.kind
    - name: TargetRef Name
      type: string
      jsonPath: .spec.targetRef.name
      priority: 1
    - name: Accepted
      type: string
      jsonPath: .status.conditions[?(@.type=="Accepted")].status
    - name: Reason
      type: string
      jsonPath: .status.conditions[?(@.type=="Accepted")].reason
    - name: Message
      type: string
      jsonPath: .status.conditions[?(@.type=="Accepted")].message
      priority: 1
    - name: Age
      type: date
      jsonPath: .metadata.creationTimestamp
    schema:
      openAPIV3Schema:
        description: Where proxies log connections and requests.
        type: object
        x-kubernetes-preserve-unknown-fields: true
        properties:
          apiVersion:
            type: string
          kind:
            type: string
          metadata:
            type: object
          spec:
            description: The access logs of the selected proxies.
            type: object
            x-kubernetes-preserve-unknown-fields: true
            properties:
              targetRef:
                description: The proxies that the policy configures. By default, all proxies of the mesh.
                type: object
                x-kubernetes-preserve-unknown-fields: true
                properties:
                  kind:
                    description: 'The kind of the target. `Mesh` selects everything. Each policy supports only some of the
                      kinds. One of: Dataplane, Mesh, MeshExternalService, MeshGateway, MeshHTTPRoute, MeshMultiZoneService,
                      MeshService, MeshServiceSubset, MeshSubset.'
                    type: string
                    nullable: true
                  name:
                    description: The name of the resource or service to select.
                    type: string
                    nullable: true
                  tags:
                    description: The tags that an inbound or gateway listener must have. Only for `MeshSubset`, `MeshServiceSubset`
                      and `MeshGateway`.
                    type: object
                    additionalProperties:
                      type: string
                      nullable: true
                    nullable: true
                  mesh:
                    description: Must not be set. The target is always in the policy's own mesh.
                    type: string
                    nullable: true
                  proxyTypes:
                    description: The proxy types to select, `Sidecar` or `Gateway`; by default, both. Only for `Mesh` and
                      `MeshSubset`.
                    type: array
                    items:
                      type: string
                      nullable: true
                    nullable: true
                  namespace:
                    description: The Kubernetes namespace of the resource in `name`.
                    type: string
                    nullable: true
                  labels:
                    description: Selects all resources that have these labels. It cannot be combined with `name` or `namespace`.
                    type: object
                    additionalProperties:
                      type: string
                      nullable: true
                    nullable: true
                  sectionName:
                    description: Selects a single service port or Dataplane inbound by its name, or by its number if it has
                      no name.
                    type: string
                    nullable: true
                nullable: true
              to:
                type: array
                items:
                  description: The access log for outbound traffic to a destination.
                  type: object
                  x-kubernetes-preserve-unknown-fields: true
                  properties:
                    targetRef:
                      description: 'The destination that the entry applies to, or `kind: Mesh` for all destinations.'
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                      properties:
                        kind:
                          description: 'The kind of the target. `Mesh` selects everything. Each policy supports only some
                            of the kinds. One of: Dataplane, Mesh, MeshExternalService, MeshGateway, MeshHTTPRoute, MeshMultiZoneService,
                            MeshService, MeshServiceSubset, MeshSubset.'
                          type: string
                          nullable: true
                        name:
                          description: The name of the resource or service to select.
                          type: string
                          nullable: true
                        tags:
                          description: The tags that an inbound or gateway listener must have. Only for `MeshSubset`, `MeshServiceSubset`
                            and `MeshGateway`.
                          type: object
                          additionalProperties:
                            type: string
                            nullable: true
                          nullable: true
                        mesh:
                          description: Must not be set. The target is always in the policy's own mesh.
                          type: string
                          nullable: true
                        proxyTypes:
                          description: The proxy types to select, `Sidecar` or `Gateway`; by default, both. Only for `Mesh`
                            and `MeshSubset`.
                          type: array
                          items:
                            type: string
                            nullable: true
                          nullable: true
                        namespace:
                          description: The Kubernetes namespace of the resource in `name`.
                          type: string
                          nullable: true
                        labels:
                          description: Selects all resources that have these labels. It cannot be combined with `name` or
                            `namespace`.
                          type: object
                          additionalProperties:
                            type: string
                            nullable: true
                          nullable: true
                        sectionName:
                          description: Selects a single service port or Dataplane inbound by its name, or by its number if
                            it has no name.
                          type: string
                          nullable: true
                      nullable: true
                    default:
                      description: The access log settings.
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                      properties:
                        backends:
                          description: The destinations that each receive the log. An empty list disables logging.
                          type: array
                          items:
                            description: A destination for access logs.
                            type: object
                            x-kubernetes-preserve-unknown-fields: true
                            properties:
                              type:
                                description: 'The type of destination. The field of the same name holds its settings. One
                                  of: File, OpenTelemetry, Tcp.'
                                type: string
                                nullable: true
                              tcp:
                                description: A collector that receives log lines over TCP.
                                type: object
                                x-kubernetes-preserve-unknown-fields: true
                                properties:
                                  format:
                                    description: The format of a log line. Without it, a default text format for HTTP or TCP
                                      is used.
                                    type: object
                                    x-kubernetes-preserve-unknown-fields: true
                                    properties:
                                      type:
                                        description: 'Whether lines are text, as given in `plain`, or JSON objects, as given
                                          in `json`. One of: Json, Plain.'
                                        type: string
                                        nullable: true
                                      plain:
                                        description: The format string, with Envoy command operators such as `%START_TIME%`
                                          and placeholders such as `%KUMA_MESH%`.
                                        type: string
                                        nullable: true
                                      json:
                                        description: The fields of each JSON object.
                                        type: array
                                        items:
                                          description: A field of a JSON log line.
                                          type: object
                                          x-kubernetes-preserve-unknown-fields: true
                                          properties:
                                            key:
                                              description: The field's name.
                                              type: string
                                              nullable: true
                                            value:
                                              description: The field's value, which may contain Envoy command operators such
                                                as `%START_TIME%`.
                                              type: string
                                              nullable: true
                                          nullable: true
                                        nullable: true
                                      omitEmptyValues:
                                        description: 'Whether to omit values that are not available, instead of writing `-`
                                          or null. Default: False.'
                                        type: boolean
                                        nullable: true
                                    nullable: true
                                  address:
                                    description: The collector's address, as `host:port`.
                                    type: string
                                    nullable: true
                                nullable: true
                              file:
                                description: A log file on the proxy's host.
                                type: object
                                x-kubernetes-preserve-unknown-fields: true
                                properties:
                                  format:
                                    description: The format of a log line. Without it, a default text format for HTTP or TCP
                                      is used.
                                    type: object
                                    x-kubernetes-preserve-unknown-fields: true
                                    properties:
                                      type:
                                        description: 'Whether lines are text, as given in `plain`, or JSON objects, as given
                                          in `json`. One of: Json, Plain.'
                                        type: string
                                        nullable: true
                                      plain:
                                        description: The format string, with Envoy command operators such as `%START_TIME%`
                                          and placeholders such as `%KUMA_MESH%`.
                                        type: string
                                        nullable: true
                                      json:
                                        description: The fields of each JSON object.
                                        type: array
                                        items:
                                          description: A field of a JSON log line.
                                          type: object
                                          x-kubernetes-preserve-unknown-fields: true
                                          properties:
                                            key:
                                              description: The field's name.
                                              type: string
                                              nullable: true
                                            value:
                                              description: The field's value, which may contain Envoy command operators such
                                                as `%START_TIME%`.
                                              type: string
                                              nullable: true
                                          nullable: true
                                        nullable: true
                                      omitEmptyValues:
                                        description: 'Whether to omit values that are not available, instead of writing `-`
                                          or null. Default: False.'
                                        type: boolean
                                        nullable: true
                                    nullable: true
                                  path:
                                    description: The file's absolute path, such as `/dev/stdout`.
                                    type: string
                                    nullable: true
                                nullable: true
                              openTelemetry:
                                description: An OpenTelemetry collector that receives log records. Set either `endpoint` or
                                  `backendRef`.
                                type: object
                                x-kubernetes-preserve-unknown-fields: true
                                properties:
                                  attributes:
                                    type: array
                                    items:
                                      description: An attribute to add to each log record.
                                      type: object
                                      x-kubernetes-preserve-unknown-fields: true
                                      properties:
                                        key:
                                          description: The attribute's name.
                                          type: string
                                          nullable: true
                                        value:
                                          description: The attribute's value, which may contain Envoy command operators such
                                            as `%START_TIME%`.
                                          type: string
                                          nullable: true
                                      nullable: true
                                    nullable: true
                                  body:
                                    description: 'The body of each record: a format string, or a structured OpenTelemetry
                                      value. By default, the default text format.'
                                    x-kubernetes-preserve-unknown-fields: true
                                    nullable: true
                                  endpoint:
                                    description: 'The collector''s OTLP/gRPC address, as `host:port`. Deprecated: use `backendRef`.
                                      Default: ''''.'
                                    type: string
                                    nullable: true
                                  backendRef:
                                    description: A reference to a MeshOpenTelemetryBackend in the same mesh.
                                    type: object
                                    x-kubernetes-preserve-unknown-fields: true
                                    properties:
                                      kind:
                                        description: 'The kind of the referenced resource. One of: MeshOpenTelemetryBackend.'
                                        type: string
                                        nullable: true
                                      labels:
                                        description: The labels that the resource must have. If several resources match, the
                                          first by name is used.
                                        type: object
                                        additionalProperties:
                                          type: string
                                          nullable: true
                                        nullable: true
                                    nullable: true
                                nullable: true
                            nullable: true
                          nullable: true
                      nullable: true
                  nullable: true
                nullable: true
              from:
                type: array
                items:
                  description: The access log for inbound traffic, in the deprecated form that `rules` replaces.
                  type: object
                  x-kubernetes-preserve-unknown-fields: true
                  properties:
                    targetRef:
                      description: 'Must be `kind: Mesh`, which stands for all clients.'
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                      properties:
                        kind:
                          description: 'The kind of the target. `Mesh` selects everything. Each policy supports only some
                            of the kinds. One of: Dataplane, Mesh, MeshExternalService, MeshGateway, MeshHTTPRoute, MeshMultiZoneService,
                            MeshService, MeshServiceSubset, MeshSubset.'
                          type: string
                          nullable: true
                        name:
                          description: The name of the resource or service to select.
                          type: string
                          nullable: true
                        tags:
                          description: The tags that an inbound or gateway listener must have. Only for `MeshSubset`, `MeshServiceSubset`
                            and `MeshGateway`.
                          type: object
                          additionalProperties:
                            type: string
                            nullable: true
                          nullable: true
                        mesh:
                          description: Must not be set. The target is always in the policy's own mesh.
                          type: string
                          nullable: true
                        proxyTypes:
                          description: The proxy types to select, `Sidecar` or `Gateway`; by default, both. Only for `Mesh`
                            and `MeshSubset`.
                          type: array
                          items:
                            type: string
                            nullable: true
                          nullable: true
                        namespace:
                          description: The Kubernetes namespace of the resource in `name`.
                          type: string
                          nullable: true
                        labels:
                          description: Selects all resources that have these labels. It cannot be combined with `name` or
                            `namespace`.
                          type: object
                          additionalProperties:
                            type: string
                            nullable: true
                          nullable: true
                        sectionName:
                          description: Selects a single service port or Dataplane inbound by its name, or by its number if
                            it has no name.
                          type: string
                          nullable: true
                      nullable: true
                    default:
                      description: The access log settings.
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                      properties:
                        backends:
                          description: The destinations that each receive the log. An empty list disables logging.
                          type: array
                          items:
                            description: A destination for access logs.
                            type: object
                            x-kubernetes-preserve-unknown-fields: true
                            properties:
                              type:
                                description: 'The type of destination. The field of the same name holds its settings. One
                                  of: File, OpenTelemetry, Tcp.'
                                type: string
                                nullable: true
                              tcp:
                                description: A collector that receives log lines over TCP.
                                type: object
                                x-kubernetes-preserve-unknown-fields: true
                                properties:
                                  format:
                                    description: The format of a log line. Without it, a default text format for HTTP or TCP
                                      is used.
                                    type: object
                                    x-kubernetes-preserve-unknown-fields: true
                                    properties:
                                      type:
                                        description: 'Whether lines are text, as given in `plain`, or JSON objects, as given
                                          in `json`. One of: Json, Plain.'
                                        type: string
                                        nullable: true
                                      plain:
                                        description: The format string, with Envoy command operators such as `%START_TIME%`
                                          and placeholders such as `%KUMA_MESH%`.
                                        type: string
                                        nullable: true
                                      json:
                                        description: The fields of each JSON object.
                                        type: array
                                        items:
                                          description: A field of a JSON log line.
                                          type: object
                                          x-kubernetes-preserve-unknown-fields: true
                                          properties:
                                            key:
                                              description: The field's name.
                                              type: string
                                              nullable: true
                                            value:
                                              description: The field's value, which may contain Envoy command operators such
                                                as `%START_TIME%`.
                                              type: string
                                              nullable: true
                                          nullable: true
                                        nullable: true
                                      omitEmptyValues:
                                        description: 'Whether to omit values that are not available, instead of writing `-`
                                          or null. Default: False.'
                                        type: boolean
                                        nullable: true
                                    nullable: true
                                  address:
                                    description: The collector's address, as `host:port`.
                                    type: string
                                    nullable: true
                                nullable: true
                              file:
                                description: A log file on the proxy's host.
                                type: object
                                x-kubernetes-preserve-unknown-fields: true
                                properties:
                                  format:
                                    description: The format of a log line. Without it, a default text format for HTTP or TCP
                                      is used.
                                    type: object
                                    x-kubernetes-preserve-unknown-fields: true
                                    properties:
                                      type:
                                        description: 'Whether lines are text, as given in `plain`, or JSON objects, as given
                                          in `json`. One of: Json, Plain.'
                                        type: string
                                        nullable: true
                                      plain:
                                        description: The format string, with Envoy command operators such as `%START_TIME%`
                                          and placeholders such as `%KUMA_MESH%`.
                                        type: string
                                        nullable: true
                                      json:
                                        description: The fields of each JSON object.
                                        type: array
                                        items:
                                          description: A field of a JSON log line.
                                          type: object
                                          x-kubernetes-preserve-unknown-fields: true
                                          properties:
                                            key:
                                              description: The field's name.
                                              type: string
                                              nullable: true
                                            value:
                                              description: The field's value, which may contain Envoy command operators such
                                                as `%START_TIME%`.
                                              type: string
                                              nullable: true
                                          nullable: true
                                        nullable: true
                                      omitEmptyValues:
                                        description: 'Whether to omit values that are not available, instead of writing `-`
                                          or null. Default: False.'
                                        type: boolean
                                        nullable: true
                                    nullable: true
                                  path:
                                    description: The file's absolute path, such as `/dev/stdout`.
                                    type: string
                                    nullable: true
                                nullable: true
                              openTelemetry:
                                description: An OpenTelemetry collector that receives log records. Set either `endpoint` or
                                  `backendRef`.
                                type: object
                                x-kubernetes-preserve-unknown-fields: true
                                properties:
                                  attributes:
                                    type: array
                                    items:
                                      description: An attribute to add to each log record.
                                      type: object
                                      x-kubernetes-preserve-unknown-fields: true
                                      properties:
                                        key:
                                          description: The attribute's name.
                                          type: string
                                          nullable: true
                                        value:
                                          description: The attribute's value, which may contain Envoy command operators such
                                            as `%START_TIME%`.
                                          type: string
                                          nullable: true
                                      nullable: true
                                    nullable: true
                                  body:
                                    description: 'The body of each record: a format string, or a structured OpenTelemetry
                                      value. By default, the default text format.'
                                    x-kubernetes-preserve-unknown-fields: true
                                    nullable: true
                                  endpoint:
                                    description: 'The collector''s OTLP/gRPC address, as `host:port`. Deprecated: use `backendRef`.
                                      Default: ''''.'
                                    type: string
                                    nullable: true
                                  backendRef:
                                    description: A reference to a MeshOpenTelemetryBackend in the same mesh.
                                    type: object
                                    x-kubernetes-preserve-unknown-fields: true
                                    properties:
                                      kind:
                                        description: 'The kind of the referenced resource. One of: MeshOpenTelemetryBackend.'
                                        type: string
                                        nullable: true
                                      labels:
                                        description: The labels that the resource must have. If several resources match, the
                                          first by name is used.
                                        type: object
                                        additionalProperties:
                                          type: string
                                          nullable: true
                                        nullable: true
                                    nullable: true
                                nullable: true
                            nullable: true
                          nullable: true
                      nullable: true
                  nullable: true
                nullable: true
              rules:
                type: array
                items:
                  description: The access log for inbound traffic.
                  type: object
                  x-kubernetes-preserve-unknown-fields: true
                  properties:
                    matches:
                      description: The clients that the rule applies to; one of the entries must match. By default, all clients.
                      type: array
                      items:
                        description: A condition on inbound traffic. If both fields are set, both must match.
                        type: object
                        x-kubernetes-preserve-unknown-fields: true
                        properties:
                          spiffeID:
                            description: A condition on the SPIFFE ID in the client's certificate.
                            type: object
                            x-kubernetes-preserve-unknown-fields: true
                            properties:
                              type:
                                description: 'Whether the ID must equal `value` or begin with it. One of: Exact, Prefix.'
                                type: string
                                nullable: true
                              value:
                                description: A SPIFFE ID or a prefix of one, such as `spiffe://default.east.mesh.local/service/web`.
                                type: string
                                nullable: true
                            nullable: true
                          sni:
                            description: A condition on the server name (SNI) in the client's TLS handshake.
                            type: object
                            x-kubernetes-preserve-unknown-fields: true
                            properties:
                              type:
                                description: 'How the name is matched. Only exact matches are supported. One of: Exact.'
                                type: string
                                nullable: true
                              value:
                                description: The server name.
                                type: string
                                nullable: true
                            nullable: true
                        nullable: true
                      nullable: true
                    default:
                      description: The access log settings.
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                      properties:
                        backends:
                          description: The destinations that each receive the log. An empty list disables logging.
                          type: array
                          items:
                            description: A destination for access logs.
                            type: object
                            x-kubernetes-preserve-unknown-fields: true
                            properties:
                              type:
                                description: 'The type of destination. The field of the same name holds its settings. One
                                  of: File, OpenTelemetry, Tcp.'
                                type: string
                                nullable: true
                              tcp:
                                description: A collector that receives log lines over TCP.
                                type: object
                                x-kubernetes-preserve-unknown-fields: true
                                properties:
                                  format:
                                    description: The format of a log line. Without it, a default text format for HTTP or TCP
                                      is used.
                                    type: object
                                    x-kubernetes-preserve-unknown-fields: true
                                    properties:
                                      type:
                                        description: 'Whether lines are text, as given in `plain`, or JSON objects, as given
                                          in `json`. One of: Json, Plain.'
                                        type: string
                                        nullable: true
                                      plain:
                                        description: The format string, with Envoy command operators such as `%START_TIME%`
                                          and placeholders such as `%KUMA_MESH%`.
                                        type: string
                                        nullable: true
                                      json:
                                        description: The fields of each JSON object.
                                        type: array
                                        items:
                                          description: A field of a JSON log line.
                                          type: object
                                          x-kubernetes-preserve-unknown-fields: true
                                          properties:
                                            key:
                                              description: The field's name.
                                              type: string
                                              nullable: true
                                            value:
                                              description: The field's value, which may contain Envoy command operators such
                                                as `%START_TIME%`.
                                              type: string
                                              nullable: true
                                          nullable: true
                                        nullable: true
                                      omitEmptyValues:
                                        description: 'Whether to omit values that are not available, instead of writing `-`
                                          or null. Default: False.'
                                        type: boolean
                                        nullable: true
                                    nullable: true
                                  address:
                                    description: The collector's address, as `host:port`.
                                    type: string
                                    nullable: true
                                nullable: true
                              file:
                                description: A log file on the proxy's host.
                                type: object
                                x-kubernetes-preserve-unknown-fields: true
                                properties:
                                  format:
                                    description: The format of a log line. Without it, a default text format for HTTP or TCP
                                      is used.
                                    type: object
                                    x-kubernetes-preserve-unknown-fields: true
                                    properties:
                                      type:
                                        description: 'Whether lines are text, as given in `plain`, or JSON objects, as given
                                          in `json`. One of: Json, Plain.'
                                        type: string
                                        nullable: true
                                      plain:
                                        description: The format string, with Envoy command operators such as `%START_TIME%`
                                          and placeholders such as `%KUMA_MESH%`.
                                        type: string
                                        nullable: true
                                      json:
                                        description: The fields of each JSON object.
                                        type: array
                                        items:
                                          description: A field of a JSON log line.
                                          type: object
                                          x-kubernetes-preserve-unknown-fields: true
                                          properties:
                                            key:
                                              description: The field's name.
                                              type: string
                                              nullable: true
                                            value:
                                              description: The field's value, which may contain Envoy command operators such
                                                as `%START_TIME%`.
                                              type: string
                                              nullable: true
                                          nullable: true
                                        nullable: true
                                      omitEmptyValues:
                                        description: 'Whether to omit values that are not available, instead of writing `-`
                                          or null. Default: False.'
                                        type: boolean
                                        nullable: true
                                    nullable: true
                                  path:
                                    description: The file's absolute path, such as `/dev/stdout`.
                                    type: string
                                    nullable: true
                                nullable: true
                              openTelemetry:
                                description: An OpenTelemetry collector that receives log records. Set either `endpoint` or
                                  `backendRef`.
                                type: object
                                x-kubernetes-preserve-unknown-fields: true
                                properties:
                                  attributes:
                                    type: array
                                    items:
                                      description: An attribute to add to each log record.
                                      type: object
                                      x-kubernetes-preserve-unknown-fields: true
                                      properties:
                                        key:
                                          description: The attribute's name.
                                          type: string
                                          nullable: true
                                        value:
                                          description: The attribute's value, which may contain Envoy command operators such
                                            as `%START_TIME%`.
                                          type: string
                                          nullable: true
                                      nullable: true
                                    nullable: true
                                  body:
                                    description: 'The body of each record: a format string, or a structured OpenTelemetry
                                      value. By default, the default text format.'
                                    x-kubernetes-preserve-unknown-fields: true
                                    nullable: true
                                  endpoint:
                                    description: 'The collector''s OTLP/gRPC address, as `host:port`. Deprecated: use `backendRef`.
                                      Default: ''''.'
                                    type: string
                                    nullable: true
                                  backendRef:
                                    description: A reference to a MeshOpenTelemetryBackend in the same mesh.
                                    type: object
                                    x-kubernetes-preserve-unknown-fields: true
                                    properties:
                                      kind:
                                        description: 'The kind of the referenced resource. One of: MeshOpenTelemetryBackend.'
                                        type: string
                                        nullable: true
                                      labels:
                                        description: The labels that the resource must have. If several resources match, the
                                          first by name is used.
                                        type: object
                                        additionalProperties:
                                          type: string
                                          nullable: true
                                        nullable: true
                                    nullable: true
                                nullable: true
                            nullable: true
                          nullable: true
                      nullable: true
                  nullable: true
                nullable: true
          status:
            description: What the control plane has observed. The condition Accepted says whether the resource is in effect.
            type: object
            x-kubernetes-preserve-unknown-fields: true
            properties:
              conditions:
                type: array
                items:
                  description: A condition that reports whether the policy's references to MeshOpenTelemetryBackends resolve.
                  type: object
                  x-kubernetes-preserve-unknown-fields: true
                  properties:
                    type:
                      description: The name of the condition, `BackendRefsResolved`.
                      x-kubernetes-preserve-unknown-fields: true
                    status:
                      description: 'Whether all references resolve. One of: False, True, Unknown.'
                      x-kubernetes-preserve-unknown-fields: true
                    reason:
                      description: A machine-readable word that explains the status, such as `UnresolvedBackendRefs`.
                      x-kubernetes-preserve-unknown-fields: true
                    message:
                      description: A human-readable explanation of the status.
                      x-kubernetes-preserve-unknown-fields: true
            default:
              observedGeneration: -1
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: meshcircuitbreakers.kuma.io
  annotations:
    helm.sh/resource-policy: keep
    argocd.argoproj.io/sync-options: Delete=false,Prune=false,ServerSideApply=true
    kustomize.toolkit.fluxcd.io/prune: disabled
spec:
  group: kuma.io
  names:
    kind: MeshCircuitBreaker
    listKind: MeshCircuitBreakerList
    plural: meshcircuitbreakers
    singular: meshcircuitbreaker
    categories:
    - kuma
    shortNames:
    - mcb
  scope: Namespaced
  versions:
  - name: v1alpha1
    served: true
    storage: true
    subresources:
      status: {}
    additionalPrinterColumns:
    - name: Mesh
      type: string
      jsonPath: .metadata.labels.kuma\.io/mesh
    - name: Role
      type: string
      jsonPath: .metadata.labels.kuma\.io/policy-role
    - name: TargetRef Kind
      type: string
      jsonPath: .spec.targetRef.kind
    - name: TargetRef Name
      type: string
      jsonPath: .spec.targetRef.name
      priority: 1
    - name: Accepted
      type: string
      jsonPath: .status.conditions[?(@.type=="Accepted")].status
    - name: Reason
      type: string
      jsonPath: .status.conditions[?(@.type=="Accepted")].reason
    - name: Message
      type: string
      jsonPath: .status.conditions[?(@.type=="Accepted")].message
      priority: 1
    - name: Age
      type: date
      jsonPath: .metadata.creationTimestamp
    schema:
      openAPIV3Schema:
        description: Limits the traffic to a destination, and ejects failing endpoints.
        type: object
        x-kubernetes-preserve-unknown-fields: true
        properties:
          apiVersion:
            type: string
          kind:
            type: string
          metadata:
            type: object
          spec:
            description: The connection limits and outlier detection of the selected proxies.
            type: object
            x-kubernetes-preserve-unknown-fields: true
            properties:
              targetRef:
                description: The proxies that the policy configures. By default, all proxies of the mesh.
                type: object
                x-kubernetes-preserve-unknown-fields: true
                properties:
                  kind:
                    description: 'The kind of the target. `Mesh` selects everything. Each policy supports only some of the
                      kinds. One of: Dataplane, Mesh, MeshExternalService, MeshGateway, MeshHTTPRoute, MeshMultiZoneService,
                      MeshService, MeshServiceSubset, MeshSubset.'
                    type: string
                    nullable: true
                  name:
                    description: The name of the resource or service to select.
                    type: string
                    nullable: true
                  tags:
                    description: The tags that an inbound or gateway listener must have. Only for `MeshSubset`, `MeshServiceSubset`
                      and `MeshGateway`.
                    type: object
                    additionalProperties:
                      type: string
                      nullable: true
                    nullable: true
                  mesh:
                    description: Must not be set. The target is always in the policy's own mesh.
                    type: string
                    nullable: true
                  proxyTypes:
                    description: The proxy types to select, `Sidecar` or `Gateway`; by default, both. Only for `Mesh` and
                      `MeshSubset`.
                    type: array
                    items:
                      type: string
                      nullable: true
                    nullable: true
                  namespace:
                    description: The Kubernetes namespace of the resource in `name`.
                    type: string
                    nullable: true
                  labels:
                    description: Selects all resources that have these labels. It cannot be combined with `name` or `namespace`.
                    type: object
                    additionalProperties:
                      type: string
                      nullable: true
                    nullable: true
                  sectionName:
                    description: Selects a single service port or Dataplane inbound by its name, or by its number if it has
                      no name.
                    type: string
                    nullable: true
                nullable: true
              to:
                type: array
                items:
                  description: The circuit breaker for outbound traffic to a destination.
                  type: object
                  x-kubernetes-preserve-unknown-fields: true
                  properties:
                    targetRef:
                      description: 'The destination that the entry applies to, or `kind: Mesh` for all destinations.'
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                      properties:
                        kind:
                          description: 'The kind of the target. `Mesh` selects everything. Each policy supports only some
                            of the kinds. One of: Dataplane, Mesh, MeshExternalService, MeshGateway, MeshHTTPRoute, MeshMultiZoneService,
                            MeshService, MeshServiceSubset, MeshSubset.'
                          type: string
                          nullable: true
                        name:
                          description: The name of the resource or service to select.
                          type: string
                          nullable: true
                        tags:
                          description: The tags that an inbound or gateway listener must have. Only for `MeshSubset`, `MeshServiceSubset`
                            and `MeshGateway`.
                          type: object
                          additionalProperties:
                            type: string
                            nullable: true
                          nullable: true
                        mesh:
                          description: Must not be set. The target is always in the policy's own mesh.
                          type: string
                          nullable: true
                        proxyTypes:
                          description: The proxy types to select, `Sidecar` or `Gateway`; by default, both. Only for `Mesh`
                            and `MeshSubset`.
                          type: array
                          items:
                            type: string
                            nullable: true
                          nullable: true
                        namespace:
                          description: The Kubernetes namespace of the resource in `name`.
                          type: string
                          nullable: true
                        labels:
                          description: Selects all resources that have these labels. It cannot be combined with `name` or
                            `namespace`.
                          type: object
                          additionalProperties:
                            type: string
                            nullable: true
                          nullable: true
                        sectionName:
                          description: Selects a single service port or Dataplane inbound by its name, or by its number if
                            it has no name.
                          type: string
                          nullable: true
                      nullable: true
                    default:
                      description: The connection limits and outlier detection. At least one of them must be set.
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                      properties:
                        connectionLimits:
                          description: The limits that each proxy applies to its traffic to a destination. A limit that no
                            policy sets is unlimited.
                          type: object
                          x-kubernetes-preserve-unknown-fields: true
                          properties:
                            maxConnections:
                              description: The maximum number of open connections.
                              type: integer
                              nullable: true
                            maxConnectionPools:
                              description: The maximum number of connection pools.
                              type: integer
                              nullable: true
                            maxPendingRequests:
                              description: The maximum number of requests that wait for a connection.
                              type: integer
                              nullable: true
                            maxRetries:
                              description: The maximum number of concurrent retries.
                              type: integer
                              nullable: true
                            maxRequests:
                              description: The maximum number of concurrent requests.
                              type: integer
                              nullable: true
                          nullable: true
                        outlierDetection:
                          description: Passive health checking, which temporarily ejects failing endpoints from load balancing.
                          type: object
                          x-kubernetes-preserve-unknown-fields: true
                          properties:
                            disabled:
                              description: Whether to turn outlier detection off, so that no endpoint is ejected.
                              type: boolean
                              nullable: true
                            interval:
                              description: The time between two evaluations of the endpoints. By default, 10s.
                              type: string
                              nullable: true
                            baseEjectionTime:
                              description: The duration of an endpoint's first ejection. Repeated ejections last multiples
                                of it. By default, 30s.
                              type: string
                              nullable: true
                            maxEjectionPercent:
                              description: The maximum percentage of the endpoints that can be ejected at the same time. By
                                default, 10.
                              type: integer
                              nullable: true
                            splitExternalAndLocalErrors:
                              description: Whether errors that the proxy itself detects, such as connection failures, are
                                counted separately from error responses. By default, false.
                              type: boolean
                              nullable: true
                            detectors:
                              description: The conditions for ejecting an endpoint. Only the detectors that are set are active;
                                at least one must be.
                              type: object
                              x-kubernetes-preserve-unknown-fields: true
                              properties:
                                totalFailures:
                                  description: Ejects an endpoint after consecutive 5xx responses. Connection failures and
                                    timeouts count too, unless `splitExternalAndLocalErrors` is true.
                                  type: object
                                  x-kubernetes-preserve-unknown-fields: true
                                  properties:
                                    consecutive:
                                      description: The number of consecutive failures that eject an endpoint. Without it,
                                        the detector is off.
                                      type: integer
                                      nullable: true
                                  nullable: true
                                gatewayFailures:
                                  description: Ejects an endpoint after consecutive 502, 503 or 504 responses. Connection
                                    failures and timeouts count too, unless `splitExternalAndLocalErrors` is true.
                                  type: object
                                  x-kubernetes-preserve-unknown-fields: true
                                  properties:
                                    consecutive:
                                      description: The number of consecutive failures that eject an endpoint. Without it,
                                        the detector is off.
                                      type: integer
                                      nullable: true
                                  nullable: true
                                localOriginFailures:
                                  description: Ejects an endpoint after consecutive connection failures, resets or timeouts.
                                    It only works if `splitExternalAndLocalErrors` is true.
                                  type: object
                                  x-kubernetes-preserve-unknown-fields: true
                                  properties:
                                    consecutive:
                                      description: The number of consecutive failures that eject an endpoint. Without it,
                                        the detector is off.
                                      type: integer
                                      nullable: true
                                  nullable: true
                                successRate:
                                  description: A detector that ejects endpoints whose success rate is far below the mean of
                                    all endpoints.
                                  type: object
                                  x-kubernetes-preserve-unknown-fields: true
                                  properties:
                                    minimumHosts:
                                      description: The number of endpoints that must reach `requestVolume` for the detector
                                        to run. By default, 5.
                                      type: integer
                                      nullable: true
                                    requestVolume:
                                      description: The number of requests that an endpoint needs in one interval to be evaluated.
                                        By default, 100.
                                      type: integer
                                      nullable: true
                                    standardDeviationFactor:
                                      description: How many standard deviations below the mean a success rate must be to eject
                                        the endpoint, as an integer or a decimal string. By default, 1.9.
                                      x-kubernetes-preserve-unknown-fields: true
                                      nullable: true
                                  nullable: true
                                failurePercentage:
                                  description: A detector that ejects endpoints whose share of failed requests reaches a fixed
                                    threshold.
                                  type: object
                                  x-kubernetes-preserve-unknown-fields: true
                                  properties:
                                    minimumHosts:
                                      description: The number of endpoints that must reach `requestVolume` for the detector
                                        to run. By default, 5.
                                      type: integer
                                      nullable: true
                                    requestVolume:
                                      description: The number of requests that an endpoint needs in one interval to be evaluated.
                                        By default, 50.
                                      type: integer
                                      nullable: true
                                    threshold:
                                      description: The percentage of failed requests at which an endpoint is ejected. By default,
                                        85.
                                      type: integer
                                      nullable: true
                                  nullable: true
                              nullable: true
                            healthyPanicThreshold:
                              description: The percentage of healthy endpoints below which the proxy ignores health, and sends
                                traffic to all endpoints. It is an integer or a decimal string; 0 disables this panic mode.
                              x-kubernetes-preserve-unknown-fields: true
                              nullable: true
                          nullable: true
                      nullable: true
                  nullable: true
                nullable: true
              from:
                type: array
                items:
                  description: The circuit breaker for inbound traffic, in the deprecated form that `rules` replaces.
                  type: object
                  x-kubernetes-preserve-unknown-fields: true
                  properties:
                    targetRef:
                      description: 'Must be `kind: Mesh`, which stands for all clients.'
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                      properties:
                        kind:
                          description: 'The kind of the target. `Mesh` selects everything. Each policy supports only some
                            of the kinds. One of: Dataplane, Mesh, MeshExternalService, MeshGateway, MeshHTTPRoute, MeshMultiZoneService,
                            MeshService, MeshServiceSubset, MeshSubset.'
                          type: string
                          nullable: true
                        name:
                          description: The name of the resource or service to select.
                          type: string
                          nullable: true
                        tags:
                          description: The tags that an inbound or gateway listener must have. Only for `MeshSubset`, `MeshServiceSubset`
                            and `MeshGateway`.
                          type: object
                          additionalProperties:
                            type: string
                            nullable: true
                          nullable: true
                        mesh:
                          description: Must not be set. The target is always in the policy's own mesh.
                          type: string
                          nullable: true
                        proxyTypes:
                          description: The proxy types to select, `Sidecar` or `Gateway`; by default, both. Only for `Mesh`
                            and `MeshSubset`.
                          type: array
                          items:
                            type: string
                            nullable: true
                          nullable: true
                        namespace:
                          description: The Kubernetes namespace of the resource in `name`.
                          type: string
                          nullable: true
                        labels:
                          description: Selects all resources that have these labels. It cannot be combined with `name` or
                            `namespace`.
                          type: object
                          additionalProperties:
                            type: string
                            nullable: true
                          nullable: true
                        sectionName:
                          description: Selects a single service port or Dataplane inbound by its name, or by its number if
                            it has no name.
                          type: string
                          nullable: true
                      nullable: true
                    default:
                      description: The connection limits and outlier detection. At least one of them must be set.
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                      properties:
                        connectionLimits:
                          description: The limits that each proxy applies to its traffic to a destination. A limit that no
                            policy sets is unlimited.
                          type: object
                          x-kubernetes-preserve-unknown-fields: true
                          properties:
                            maxConnections:
                              description: The maximum number of open connections.
                              type: integer
                              nullable: true
                            maxConnectionPools:
                              description: The maximum number of connection pools.
                              type: integer
                              nullable: true
                            maxPendingRequests:
                              description: The maximum number of requests that wait for a connection.
                              type: integer
                              nullable: true
                            maxRetries:
                              description: The maximum number of concurrent retries.
                              type: integer
                              nullable: true
                            maxRequests:
                              description: The maximum number of concurrent requests.
                              type: integer
                              nullable: true
                          nullable: true
                        outlierDetection:
                          description: Passive health checking, which temporarily ejects failing endpoints from load balancing.
                          type: object
                          x-kubernetes-preserve-unknown-fields: true
                          properties:
                            disabled:
                              description: Whether to turn outlier detection off, so that no endpoint is ejected.
                              type: boolean
                              nullable: true
                            interval:
                              description: The time between two evaluations of the endpoints. By default, 10s.
                              type: string
                              nullable: true
                            baseEjectionTime:
                              description: The duration of an endpoint's first ejection. Repeated ejections last multiples
                                of it. By default, 30s.
                              type: string
                              nullable: true
                            maxEjectionPercent:
                              description: The maximum percentage of the endpoints that can be ejected at the same time. By
                                default, 10.
                              type: integer
                              nullable: true
                            splitExternalAndLocalErrors:
                              description: Whether errors that the proxy itself detects, such as connection failures, are
                                counted separately from error responses. By default, false.
                              type: boolean
                              nullable: true
                            detectors:
                              description: The conditions for ejecting an endpoint. Only the detectors that are set are active;
                                at least one must be.
                              type: object
                              x-kubernetes-preserve-unknown-fields: true
                              properties:
                                totalFailures:
                                  description: Ejects an endpoint after consecutive 5xx responses. Connection failures and
                                    timeouts count too, unless `splitExternalAndLocalErrors` is true.
                                  type: object
                                  x-kubernetes-preserve-unknown-fields: true
                                  properties:
                                    consecutive:
                                      description: The number of consecutive failures that eject an endpoint. Without it,
                                        the detector is off.
                                      type: integer
                                      nullable: true
                                  nullable: true
                                gatewayFailures:
                                  description: Ejects an endpoint after consecutive 502, 503 or 504 responses. Connection
                                    failures and timeouts count too, unless `splitExternalAndLocalErrors` is true.
                                  type: object
                                  x-kubernetes-preserve-unknown-fields: true
                                  properties:
                                    consecutive:
                                      description: The number of consecutive failures that eject an endpoint. Without it,
                                        the detector is off.
                                      type: integer
                                      nullable: true
                                  nullable: true
                                localOriginFailures:
                                  description: Ejects an endpoint after consecutive connection failures, resets or timeouts.
                                    It only works if `splitExternalAndLocalErrors` is true.
                                  type: object
                                  x-kubernetes-preserve-unknown-fields: true
                                  properties:
                                    consecutive:
                                      description: The number of consecutive failures that eject an endpoint. Without it,
                                        the detector is off.
                                      type: integer
                                      nullable: true
                                  nullable: true
                                successRate:
                                  description: A detector that ejects endpoints whose success rate is far below the mean of
                                    all endpoints.
                                  type: object
                                  x-kubernetes-preserve-unknown-fields: true
                                  properties:
                                    minimumHosts:
                                      description: The number of endpoints that must reach `requestVolume` for the detector
                                        to run. By default, 5.
                                      type: integer
                                      nullable: true
                                    requestVolume:
                                      description: The number of requests that an endpoint needs in one interval to be evaluated.
                                        By default, 100.
                                      type: integer
                                      nullable: true
                                    standardDeviationFactor:
                                      description: How many standard deviations below the mean a success rate must be to eject
                                        the endpoint, as an integer or a decimal string. By default, 1.9.
                                      x-kubernetes-preserve-unknown-fields: true
                                      nullable: true
                                  nullable: true
                                failurePercentage:
                                  description: A detector that ejects endpoints whose share of failed requests reaches a fixed
                                    threshold.
                                  type: object
                                  x-kubernetes-preserve-unknown-fields: true
                                  properties:
                                    minimumHosts:
                                      description: The number of endpoints that must reach `requestVolume` for the detector
                                        to run. By default, 5.
                                      type: integer
                                      nullable: true
                                    requestVolume:
                                      description: The number of requests that an endpoint needs in one interval to be evaluated.
                                        By default, 50.
                                      type: integer
                                      nullable: true
                                    threshold:
                                      description: The percentage of failed requests at which an endpoint is ejected. By default,
                                        85.
                                      type: integer
                                      nullable: true
                                  nullable: true
                              nullable: true
                            healthyPanicThreshold:
                              description: The percentage of healthy endpoints below which the proxy ignores health, and sends
                                traffic to all endpoints. It is an integer or a decimal string; 0 disables this panic mode.
                              x-kubernetes-preserve-unknown-fields: true
                              nullable: true
                          nullable: true
                      nullable: true
                  nullable: true
                nullable: true
              rules:
                type: array
                items:
                  description: The circuit breaker for inbound traffic, between the proxy and its application.
                  type: object
                  x-kubernetes-preserve-unknown-fields: true
                  properties:
                    default:
                      description: The connection limits and outlier detection. At least one of them must be set.
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                      properties:
                        connectionLimits:
                          description: The limits that each proxy applies to its traffic to a destination. A limit that no
                            policy sets is unlimited.
                          type: object
                          x-kubernetes-preserve-unknown-fields: true
                          properties:
                            maxConnections:
                              description: The maximum number of open connections.
                              type: integer
                              nullable: true
                            maxConnectionPools:
                              description: The maximum number of connection pools.
                              type: integer
                              nullable: true
                            maxPendingRequests:
                              description: The maximum number of requests that wait for a connection.
                              type: integer
                              nullable: true
                            maxRetries:
                              description: The maximum number of concurrent retries.
                              type: integer
                              nullable: true
                            maxRequests:
                              description: The maximum number of concurrent requests.
                              type: integer
                              nullable: true
                          nullable: true
                        outlierDetection:
                          description: Passive health checking, which temporarily ejects failing endpoints from load balancing.
                          type: object
                          x-kubernetes-preserve-unknown-fields: true
                          properties:
                            disabled:
                              description: Whether to turn outlier detection off, so that no endpoint is ejected.
                              type: boolean
                              nullable: true
                            interval:
                              description: The time between two evaluations of the endpoints. By default, 10s.
                              type: string
                              nullable: true
                            baseEjectionTime:
                              description: The duration of an endpoint's first ejection. Repeated ejections last multiples
                                of it. By default, 30s.
                              type: string
                              nullable: true
                            maxEjectionPercent:
                              description: The maximum percentage of the endpoints that can be ejected at the same time. By
                                default, 10.
                              type: integer
                              nullable: true
                            splitExternalAndLocalErrors:
                              description: Whether errors that the proxy itself detects, such as connection failures, are
                                counted separately from error responses. By default, false.
                              type: boolean
                              nullable: true
                            detectors:
                              description: The conditions for ejecting an endpoint. Only the detectors that are set are active;
                                at least one must be.
                              type: object
                              x-kubernetes-preserve-unknown-fields: true
                              properties:
                                totalFailures:
                                  description: Ejects an endpoint after consecutive 5xx responses. Connection failures and
                                    timeouts count too, unless `splitExternalAndLocalErrors` is true.
                                  type: object
                                  x-kubernetes-preserve-unknown-fields: true
                                  properties:
                                    consecutive:
                                      description: The number of consecutive failures that eject an endpoint. Without it,
                                        the detector is off.
                                      type: integer
                                      nullable: true
                                  nullable: true
                                gatewayFailures:
                                  description: Ejects an endpoint after consecutive 502, 503 or 504 responses. Connection
                                    failures and timeouts count too, unless `splitExternalAndLocalErrors` is true.
                                  type: object
                                  x-kubernetes-preserve-unknown-fields: true
                                  properties:
                                    consecutive:
                                      description: The number of consecutive failures that eject an endpoint. Without it,
                                        the detector is off.
                                      type: integer
                                      nullable: true
                                  nullable: true
                                localOriginFailures:
                                  description: Ejects an endpoint after consecutive connection failures, resets or timeouts.
                                    It only works if `splitExternalAndLocalErrors` is true.
                                  type: object
                                  x-kubernetes-preserve-unknown-fields: true
                                  properties:
                                    consecutive:
                                      description: The number of consecutive failures that eject an endpoint. Without it,
                                        the detector is off.
                                      type: integer
                                      nullable: true
                                  nullable: true
                                successRate:
                                  description: A detector that ejects endpoints whose success rate is far below the mean of
                                    all endpoints.
                                  type: object
                                  x-kubernetes-preserve-unknown-fields: true
                                  properties:
                                    minimumHosts:
                                      description: The number of endpoints that must reach `requestVolume` for the detector
                                        to run. By default, 5.
                                      type: integer
                                      nullable: true
                                    requestVolume:
                                      description: The number of requests that an endpoint needs in one interval to be evaluated.
                                        By default, 100.
                                      type: integer
                                      nullable: true
                                    standardDeviationFactor:
                                      description: How many standard deviations below the mean a success rate must be to eject
                                        the endpoint, as an integer or a decimal string. By default, 1.9.
                                      x-kubernetes-preserve-unknown-fields: true
                                      nullable: true
                                  nullable: true
                                failurePercentage:
                                  description: A detector that ejects endpoints whose share of failed requests reaches a fixed
                                    threshold.
                                  type: object
                                  x-kubernetes-preserve-unknown-fields: true
                                  properties:
                                    minimumHosts:
                                      description: The number of endpoints that must reach `requestVolume` for the detector
                                        to run. By default, 5.
                                      type: integer
                                      nullable: true
                                    requestVolume:
                                      description: The number of requests that an endpoint needs in one interval to be evaluated.
                                        By default, 50.
                                      type: integer
                                      nullable: true
                                    threshold:
                                      description: The percentage of failed requests at which an endpoint is ejected. By default,
                                        85.
                                      type: integer
                                      nullable: true
                                  nullable: true
                              nullable: true
                            healthyPanicThreshold:
                              description: The percentage of healthy endpoints below which the proxy ignores health, and sends
                                traffic to all endpoints. It is an integer or a decimal string; 0 disables this panic mode.
                              x-kubernetes-preserve-unknown-fields: true
                              nullable: true
                          nullable: true
                      nullable: true
                  nullable: true
                nullable: true
          status:
            description: What the control plane has observed. The condition Accepted says whether the resource is in effect.
            type: object
            x-kubernetes-preserve-unknown-fields: true
            default:
              observedGeneration: -1
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: meshes.kuma.io
  annotations:
    helm.sh/resource-policy: keep
    argocd.argoproj.io/sync-options: Delete=false,Prune=false,ServerSideApply=true
    kustomize.toolkit.fluxcd.io/prune: disabled
spec:
  group: kuma.io
  names:
    kind: Mesh
    listKind: MeshList
    plural: meshes
    singular: mesh
    categories:
    - kuma
    shortNames:
    - m
  scope: Cluster
  versions:
  - name: v1alpha1
    served: true
    storage: true
    subresources:
      status: {}
    additionalPrinterColumns:
    - name: Accepted
      type: string
      jsonPath: .status.conditions[?(@.type=="Accepted")].status
    - name: Reason
      type: string
      jsonPath: .status.conditions[?(@.type=="Accepted")].reason
    - name: Message
      type: string
      jsonPath: .status.conditions[?(@.type=="Accepted")].message
      priority: 1
    - name: Age
      type: date
      jsonPath: .metadata.creationTimestamp
    schema:
      openAPIV3Schema:
        type: object
        x-kubernetes-preserve-unknown-fields: true
        properties:
          apiVersion:
            type: string
          kind:
            type: string
          metadata:
            type: object
          spec:
            description: 'A mesh: an isolated group of proxies, services and policies, with the settings that apply to all
              of them.'
            type: object
            x-kubernetes-preserve-unknown-fields: true
            properties:
              compatibility:
                description: 'The Kuma version whose defaults and rules apply where the versions differ (docs/kuma/compatibility.md).
                  The control plane sets it when the mesh is created, and after that only users change it. An older mesh without
                  it follows 2.14. One of: 2.14, 3.0.'
                x-kubernetes-preserve-unknown-fields: true
                nullable: true
              mtls:
                description: Mutual TLS between the proxies of the mesh, with certificates from one CA.
                type: object
                x-kubernetes-preserve-unknown-fields: true
                properties:
                  enabledBackend:
                    description: The name of the entry of `backends` that issues certificates. If it is empty, none does.
                    x-kubernetes-preserve-unknown-fields: true
                    nullable: true
                  backends:
                    description: The certificate authority. At most one is allowed.
                    type: array
                    items:
                      description: A certificate authority (CA) that can issue the certificates of the mesh's proxies.
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                      properties:
                        name:
                          description: The name by which `enabledBackend` refers to this CA.
                          x-kubernetes-preserve-unknown-fields: true
                          nullable: true
                        type:
                          description: 'The type of CA: `builtin` (generated by the control plane), `provided` (with your
                            certificate and key), or one of the external types `vault`, `acmpca`, `certmanager` and `command`.'
                          x-kubernetes-preserve-unknown-fields: true
                          nullable: true
                        dpCert:
                          description: The settings for the certificates that the CA issues to proxies.
                          type: object
                          x-kubernetes-preserve-unknown-fields: true
                          properties:
                            rotation:
                              description: The rotation of proxy certificates.
                              type: object
                              x-kubernetes-preserve-unknown-fields: true
                              properties:
                                expiration:
                                  description: The lifetime of a proxy certificate, such as `12h` or `30d`. By default, 24
                                    hours.
                                  x-kubernetes-preserve-unknown-fields: true
                                  nullable: true
                              nullable: true
                            requestTimeout:
                              description: The timeout for a signing request to an external CA. By default, 10s; at most 60s.
                                The types `builtin` and `provided` ignore it.
                              x-kubernetes-preserve-unknown-fields: true
                              nullable: true
                          nullable: true
                        conf:
                          description: The settings for the type. `builtin` takes `caCert.RSAbits` (by default 2048) and `caCert.expiration`
                            (by default `10y`). `provided` requires the data sources `cert` and `key`. The external types
                            require `authority`, an entry of the control plane's setting `externalAuthorities`, and may have
                            `cert`.
                          type: object
                          additionalProperties:
                            x-kubernetes-preserve-unknown-fields: true
                            nullable: true
                          nullable: true
                        mode:
                          description: 'Whether inbounds require mTLS (`STRICT`, the default) or also accept plaintext (`PERMISSIVE`).
                            One of: PERMISSIVE, STRICT.'
                          x-kubernetes-preserve-unknown-fields: true
                          nullable: true
                        rootChain:
                          description: The settings for fetching the root certificates of an external CA.
                          type: object
                          x-kubernetes-preserve-unknown-fields: true
                          properties:
                            requestTimeout:
                              description: The timeout for the request to an external CA. By default, 10s; at most 60s. The
                                types `builtin` and `provided` ignore it.
                              x-kubernetes-preserve-unknown-fields: true
                              nullable: true
                          nullable: true
                      nullable: true
                    nullable: true
                  skipValidation:
                    description: Kuma's switch to skip the validation of the CA.
                    x-kubernetes-preserve-unknown-fields: true
                    nullable: true
                nullable: true
              tracing:
                description: The trace collectors for Kuma's legacy policy TrafficTrace.
                type: object
                x-kubernetes-preserve-unknown-fields: true
                properties:
                  defaultBackend:
                    description: The name of the default entry of `backends`.
                    x-kubernetes-preserve-unknown-fields: true
                    nullable: true
                  backends:
                    type: array
                    items:
                      description: A trace collector.
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                      properties:
                        name:
                          description: The name by which `defaultBackend` refers to this backend.
                          x-kubernetes-preserve-unknown-fields: true
                          nullable: true
                        sampling:
                          description: The percentage of requests to trace, from 0 to 100.
                          x-kubernetes-preserve-unknown-fields: true
                          nullable: true
                        type:
                          description: 'The type of collector: `zipkin` or `datadog`.'
                          x-kubernetes-preserve-unknown-fields: true
                          nullable: true
                        conf:
                          description: The settings for the type. `zipkin` requires `url`; `datadog` requires `address` and
                            `port`.
                          type: object
                          additionalProperties:
                            x-kubernetes-preserve-unknown-fields: true
                            nullable: true
                          nullable: true
                      nullable: true
                    nullable: true
                nullable: true
              logging:
                description: The access log destinations for Kuma's legacy policy TrafficLog.
                type: object
                x-kubernetes-preserve-unknown-fields: true
                properties:
                  defaultBackend:
                    description: The name of the default entry of `backends`.
                    x-kubernetes-preserve-unknown-fields: true
                    nullable: true
                  backends:
                    type: array
                    items:
                      description: A destination for access logs.
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                      properties:
                        name:
                          description: The name by which `defaultBackend` refers to this backend.
                          x-kubernetes-preserve-unknown-fields: true
                          nullable: true
                        format:
                          description: The format string of a log line.
                          x-kubernetes-preserve-unknown-fields: true
                          nullable: true
                        type:
                          description: 'The type of destination: `file` or `tcp`.'
                          x-kubernetes-preserve-unknown-fields: true
                          nullable: true
                        conf:
                          description: The settings for the type. `file` requires `path`; `tcp` requires `address`, as `host:port`.
                          type: object
                          additionalProperties:
                            x-kubernetes-preserve-unknown-fields: true
                            nullable: true
                          nullable: true
                      nullable: true
                    nullable: true
                nullable: true
              metrics:
                description: Prometheus metrics for all proxies of the mesh. MeshMetric is the newer way to configure them.
                type: object
                x-kubernetes-preserve-unknown-fields: true
                properties:
                  enabledBackend:
                    description: The name of the entry of `backends` to use. If it is empty, none is used.
                    x-kubernetes-preserve-unknown-fields: true
                    nullable: true
                  backends:
                    type: array
                    items:
                      description: A metrics endpoint that each proxy serves.
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                      properties:
                        name:
                          description: The name by which `enabledBackend` refers to this backend.
                          x-kubernetes-preserve-unknown-fields: true
                          nullable: true
                        type:
                          description: The type of backend, which must be `prometheus`.
                          x-kubernetes-preserve-unknown-fields: true
                          nullable: true
                        conf:
                          description: The endpoint's settings, such as `port` (by default 5670), `path` (by default `/metrics`)
                            and `tls.mode`.
                          type: object
                          additionalProperties:
                            x-kubernetes-preserve-unknown-fields: true
                            nullable: true
                          nullable: true
                      nullable: true
                    nullable: true
                nullable: true
              networking:
                description: The network settings for all proxies of the mesh.
                type: object
                x-kubernetes-preserve-unknown-fields: true
                properties:
                  outbound:
                    description: The handling of outbound traffic on hosts with transparent proxying.
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                    properties:
                      passthrough:
                        description: Whether traffic may reach destinations that the mesh does not know, unless a MeshPassthrough
                          decides. By default, true with `compatibility` 2.14 and false with 3.0.
                        x-kubernetes-preserve-unknown-fields: true
                        nullable: true
                      loading:
                        description: 'Whether a proxy is configured with `All` destinations (the default), or loads each one
                          `OnDemand`, when its workload first calls it. One of: All, OnDemand.'
                        x-kubernetes-preserve-unknown-fields: true
                        nullable: true
                    nullable: true
                nullable: true
              routing:
                description: The routing of traffic between zones and to external services.
                type: object
                x-kubernetes-preserve-unknown-fields: true
                properties:
                  localityAwareLoadBalancing:
                    description: Whether clients prefer endpoints in their own zone, unless a MeshLoadBalancingStrategy decides.
                    x-kubernetes-preserve-unknown-fields: true
                    nullable: true
                  zoneEgress:
                    description: Whether traffic that leaves a zone passes through the zone's egress. It requires `mtls`,
                      or the `meshServices` mode `Exclusive`, which `raftmesh mesh init` sets.
                    x-kubernetes-preserve-unknown-fields: true
                    nullable: true
                  defaultForbidMeshExternalServiceAccess:
                    description: Whether calls to MeshExternalServices are denied by default.
                    x-kubernetes-preserve-unknown-fields: true
                    nullable: true
                nullable: true
              constraints:
                description: Restrictions on the Dataplanes that may join the mesh.
                type: object
                x-kubernetes-preserve-unknown-fields: true
                properties:
                  dataplaneProxy:
                    description: The rules for the tags of Dataplanes. Each inbound or gateway is checked separately.
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                    properties:
                      requirements:
                        description: The tags must match at least one of these rules. An empty list allows all tags.
                        type: array
                        items:
                          description: A rule that matches Dataplanes by the tags of an inbound or gateway.
                          type: object
                          x-kubernetes-preserve-unknown-fields: true
                          properties:
                            tags:
                              description: The tags that must all be present. The value `*` matches any non-empty value.
                              type: object
                              additionalProperties:
                                x-kubernetes-preserve-unknown-fields: true
                                nullable: true
                              nullable: true
                          nullable: true
                        nullable: true
                      restrictions:
                        description: The tags must match none of these rules.
                        type: array
                        items:
                          description: A rule that matches Dataplanes by the tags of an inbound or gateway.
                          type: object
                          x-kubernetes-preserve-unknown-fields: true
                          properties:
                            tags:
                              description: The tags that must all be present. The value `*` matches any non-empty value.
                              type: object
                              additionalProperties:
                                x-kubernetes-preserve-unknown-fields: true
                                nullable: true
                              nullable: true
                          nullable: true
                        nullable: true
                    nullable: true
                nullable: true
              skipCreatingInitialPolicies:
                description: The policy kinds for which a new mesh gets no default policies, or `*` for all.
                type: array
                items:
                  x-kubernetes-preserve-unknown-fields: true
                  nullable: true
                nullable: true
              meshServices:
                description: The representation of services. By default, the mode is `Disabled` with `compatibility` 2.14
                  and `Exclusive` with 3.0.
                type: object
                x-kubernetes-preserve-unknown-fields: true
                properties:
                  mode:
                    description: 'Whether services are `kuma.io/service` tags (`Disabled`), MeshServices (`Exclusive`), or
                      both (`Everywhere`). `ReachableBackends` has both too, but a transparent proxy gets only the MeshServices
                      in its `reachableBackends`. One of: Disabled, Everywhere, Exclusive, ReachableBackends.'
                    x-kubernetes-preserve-unknown-fields: true
                    nullable: true
                nullable: true
              protocolSelection:
                description: 'The protocol of a Kubernetes Service''s port that has neither `appProtocol` nor an annotation.
                  With `Declared`, the default, it is TCP. With `PortName`, a name such as `http` or `grpc-api` gives it.
                  The mesh `default` of a new installation, and a mesh that `raftmesh mesh init` creates, have `PortName`.
                  Once a mesh has proxies or a MeshIdentity, a write that omits the field keeps its value. One of: Declared,
                  PortName.'
                x-kubernetes-preserve-unknown-fields: true
                nullable: true
          status:
            description: What the control plane has observed. The condition Accepted says whether the resource is in effect.
            type: object
            x-kubernetes-preserve-unknown-fields: true
            default:
              observedGeneration: -1
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: meshexternalservices.kuma.io
  annotations:
    helm.sh/resource-policy: keep
    argocd.argoproj.io/sync-options: Delete=false,Prune=false,ServerSideApply=true
    kustomize.toolkit.fluxcd.io/prune: disabled
spec:
  group: kuma.io
  names:
    kind: MeshExternalService
    listKind: MeshExternalServiceList
    plural: meshexternalservices
    singular: meshexternalservice
    categories:
    - kuma
    shortNames:
    - extsvc
  scope: Namespaced
  versions:
  - name: v1alpha1
    served: true
    storage: true
    subresources:
      status: {}
    additionalPrinterColumns:
    - name: Mesh
      type: string
      jsonPath: .metadata.labels.kuma\.io/mesh
    - name: Hostname
      type: string
      jsonPath: .status.addresses[0].hostname
    - name: Accepted
      type: string
      jsonPath: .status.conditions[?(@.type=="Accepted")].status
    - name: Reason
      type: string
      jsonPath: .status.conditions[?(@.type=="Accepted")].reason
    - name: Message
      type: string
      jsonPath: .status.conditions[?(@.type=="Accepted")].message
      priority: 1
    - name: Age
      type: date
      jsonPath: .metadata.creationTimestamp
    schema:
      openAPIV3Schema:
        type: object
        x-kubernetes-preserve-unknown-fields: true
        properties:
          apiVersion:
            type: string
          kind:
            type: string
          metadata:
            type: object
          spec:
            description: 'A destination outside the mesh, which proxies reach through the zone''s egress. With the label `raftmesh.io/direct:
              "true"`, all proxies connect to it directly, and so receive its client key. With `direct.raftmesh.io/SERVICE:
              "true"`, only the proxies of that service do. With `raftmesh.io/service: TAG`, it is the destination of the
              outbounds that have this `kuma.io/service` tag.'
            type: object
            x-kubernetes-preserve-unknown-fields: true
            properties:
              match:
                description: The port and protocol that applications in the mesh use to call the service.
                type: object
                x-kubernetes-preserve-unknown-fields: true
                properties:
                  type:
                    description: 'The source of the service''s hostname. Only HostnameGenerators are supported. One of: HostnameGenerator.
                      Default: ''HostnameGenerator''.'
                    type: string
                    nullable: true
                  port:
                    description: The port that applications call. It may differ from the ports of the endpoints.
                    type: integer
                    nullable: true
                  protocol:
                    description: 'The protocol that applications speak. One of: grpc, http, http2, tcp. Default: ''tcp''.'
                    type: string
                    nullable: true
                nullable: true
              extension:
                description: A reference to an extension of the control plane.
                type: object
                x-kubernetes-preserve-unknown-fields: true
                properties:
                  type:
                    description: The name of the extension.
                    type: string
                    nullable: true
                  config:
                    description: The extension's settings, in any form.
                    x-kubernetes-preserve-unknown-fields: true
                    nullable: true
                nullable: true
              endpoints:
                type: array
                items:
                  description: A server of the external service.
                  type: object
                  x-kubernetes-preserve-unknown-fields: true
                  properties:
                    address:
                      description: The server's IP address or DNS name.
                      type: string
                      nullable: true
                    port:
                      description: The port on which the server listens.
                      type: integer
                      nullable: true
                    priority:
                      description: The failover priority. An endpoint is used only if those with lower numbers cannot be reached.
                        By default, 0.
                      type: integer
                      nullable: true
                  nullable: true
                nullable: true
              tls:
                description: 'TLS origination: the proxy encrypts the connections to the endpoints.'
                type: object
                x-kubernetes-preserve-unknown-fields: true
                properties:
                  enabled:
                    description: 'Whether the proxy connects with TLS. Default: False.'
                    type: boolean
                    nullable: true
                  version:
                    description: The range of TLS versions that the proxy offers.
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                    properties:
                      min:
                        description: 'The oldest allowed version. `TLSAuto` uses the proxy''s default. One of: TLS10, TLS11,
                          TLS12, TLS13, TLSAuto. Default: ''TLSAuto''.'
                        type: string
                        nullable: true
                      max:
                        description: 'The newest allowed version. `TLSAuto` uses the proxy''s default. One of: TLS10, TLS11,
                          TLS12, TLS13, TLSAuto. Default: ''TLSAuto''.'
                        type: string
                        nullable: true
                    nullable: true
                  allowRenegotiation:
                    description: 'Whether the server may renegotiate the TLS session. Default: False.'
                    type: boolean
                    nullable: true
                  verification:
                    description: The verification of the server's certificate, and the client certificate that the proxy presents.
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                    properties:
                      mode:
                        description: 'The checks to perform. `Secured` verifies the CA and the subject alternative names,
                          and `SkipSAN` only the CA. `SkipCA` and `SkipAll` both verify nothing. One of: Secured, SkipAll,
                          SkipCA, SkipSAN. Default: ''Secured''.'
                        type: string
                        nullable: true
                      serverName:
                        description: The server name to send as SNI and `Host`. By default, each endpoint's DNS name; for
                          an IP address, that of the first endpoint.
                        type: string
                        nullable: true
                      subjectAltNames:
                        description: The accepted names, of which the certificate must have one. By default, `serverName`,
                          or else the address of this endpoint or of the first one.
                        type: array
                        items:
                          description: A subject alternative name (SAN) that is accepted in the server's certificate.
                          type: object
                          x-kubernetes-preserve-unknown-fields: true
                          properties:
                            type:
                              description: 'Whether the SAN must equal `value` or begin with it. One of: Exact, Prefix. Default:
                                ''Exact''.'
                              type: string
                              nullable: true
                            value:
                              description: A DNS name, URI or IP address, or a prefix of one.
                              type: string
                              nullable: true
                          nullable: true
                        nullable: true
                      caCert:
                        description: The CA certificates to trust, in PEM. By default, those of the proxy's host.
                        type: object
                        x-kubernetes-preserve-unknown-fields: true
                        properties:
                          secret:
                            description: The name of a Secret in the same mesh.
                            type: string
                            nullable: true
                          inline:
                            description: The data itself, base64-encoded.
                            type: string
                            nullable: true
                          inlineString:
                            description: The data itself, as plain text.
                            type: string
                            nullable: true
                          type:
                            description: 'Selects `insecureInline` or `secretRef` as the source, in the form of Kuma 3.0.
                              One of: InsecureInline, Secret.'
                            type: string
                            nullable: true
                          insecureInline:
                            description: Data that is stored in the resource itself.
                            type: object
                            x-kubernetes-preserve-unknown-fields: true
                            properties:
                              value:
                                description: The data, as plain text.
                                type: string
                                nullable: true
                            nullable: true
                          secretRef:
                            description: A reference to a Secret in the same mesh.
                            type: object
                            x-kubernetes-preserve-unknown-fields: true
                            properties:
                              name:
                                description: The name of the Secret.
                                type: string
                                nullable: true
                              kind:
                                description: 'The kind of the referenced resource. One of: Secret. Default: ''Secret''.'
                                type: string
                                nullable: true
                            nullable: true
                        nullable: true
                      clientCert:
                        description: The client certificate for mutual TLS, in PEM. It requires `clientKey`.
                        type: object
                        x-kubernetes-preserve-unknown-fields: true
                        properties:
                          secret:
                            description: The name of a Secret in the same mesh.
                            type: string
                            nullable: true
                          inline:
                            description: The data itself, base64-encoded.
                            type: string
                            nullable: true
                          inlineString:
                            description: The data itself, as plain text.
                            type: string
                            nullable: true
                          type:
                            description: 'Selects `insecureInline` or `secretRef` as the source, in the form of Kuma 3.0.
                              One of: InsecureInline, Secret.'
                            type: string
                            nullable: true
                          insecureInline:
                            description: Data that is stored in the resource itself.
                            type: object
                            x-kubernetes-preserve-unknown-fields: true
                            properties:
                              value:
                                description: The data, as plain text.
                                type: string
                                nullable: true
                            nullable: true
                          secretRef:
                            description: A reference to a Secret in the same mesh.
                            type: object
                            x-kubernetes-preserve-unknown-fields: true
                            properties:
                              name:
                                description: The name of the Secret.
                                type: string
                                nullable: true
                              kind:
                                description: 'The kind of the referenced resource. One of: Secret. Default: ''Secret''.'
                                type: string
                                nullable: true
                            nullable: true
                        nullable: true
                      clientKey:
                        description: The private key of the client certificate, in PEM. It requires `clientCert`.
                        type: object
                        x-kubernetes-preserve-unknown-fields: true
                        properties:
                          secret:
                            description: The name of a Secret in the same mesh.
                            type: string
                            nullable: true
                          inline:
                            description: The data itself, base64-encoded.
                            type: string
                            nullable: true
                          inlineString:
                            description: The data itself, as plain text.
                            type: string
                            nullable: true
                          type:
                            description: 'Selects `insecureInline` or `secretRef` as the source, in the form of Kuma 3.0.
                              One of: InsecureInline, Secret.'
                            type: string
                            nullable: true
                          insecureInline:
                            description: Data that is stored in the resource itself.
                            type: object
                            x-kubernetes-preserve-unknown-fields: true
                            properties:
                              value:
                                description: The data, as plain text.
                                type: string
                                nullable: true
                            nullable: true
                          secretRef:
                            description: A reference to a Secret in the same mesh.
                            type: object
                            x-kubernetes-preserve-unknown-fields: true
                            properties:
                              name:
                                description: The name of the Secret.
                                type: string
                                nullable: true
                              kind:
                                description: 'The kind of the referenced resource. One of: Secret. Default: ''Secret''.'
                                type: string
                                nullable: true
                            nullable: true
                        nullable: true
                    nullable: true
                nullable: true
          status:
            description: What the control plane has observed. The condition Accepted says whether the resource is in effect.
            type: object
            x-kubernetes-preserve-unknown-fields: true
            properties:
              vip:
                description: A virtual IP address of the service, which applications call through transparent proxying.
                type: object
                x-kubernetes-preserve-unknown-fields: true
                properties:
                  ip:
                    description: The IP address.
                    x-kubernetes-preserve-unknown-fields: true
              addresses:
                type: array
                items:
                  description: A hostname under which applications can call the service.
                  type: object
                  x-kubernetes-preserve-unknown-fields: true
                  properties:
                    hostname:
                      description: The DNS name.
                      x-kubernetes-preserve-unknown-fields: true
                    origin:
                      description: The source of the name, such as `HostnameGenerator`.
                      x-kubernetes-preserve-unknown-fields: true
                    hostnameGeneratorRef:
                      description: The HostnameGenerator that produced the name.
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                      properties:
                        coreName:
                          description: The name of the HostnameGenerator.
                          x-kubernetes-preserve-unknown-fields: true
              hostnameGenerators:
                type: array
                items:
                  description: The outcome of a HostnameGenerator that selects the service.
                  type: object
                  x-kubernetes-preserve-unknown-fields: true
                  properties:
                    hostnameGeneratorRef:
                      description: A reference to a HostnameGenerator.
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                      properties:
                        coreName:
                          description: The name of the HostnameGenerator.
                          x-kubernetes-preserve-unknown-fields: true
                    conditions:
                      description: The condition `Generated`, which is false if the template fails or another service has
                        the hostname.
                      type: array
                      items:
                        description: An observation about the resource, in the form of a Kubernetes condition.
                        type: object
                        x-kubernetes-preserve-unknown-fields: true
                        properties:
                          type:
                            description: The aspect that the condition reports on.
                            x-kubernetes-preserve-unknown-fields: true
                          status:
                            description: 'Whether the condition holds. One of: False, True, Unknown.'
                            x-kubernetes-preserve-unknown-fields: true
                          reason:
                            description: A machine-readable word that explains the status.
                            x-kubernetes-preserve-unknown-fields: true
                          message:
                            description: A human-readable explanation of the status.
                            x-kubernetes-preserve-unknown-fields: true
            default:
              observedGeneration: -1
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: meshfaultinjections.kuma.io
  annotations:
    helm.sh/resource-policy: keep
    argocd.argoproj.io/sync-options: Delete=false,Prune=false,ServerSideApply=true
    kustomize.toolkit.fluxcd.io/prune: disabled
spec:
  group: kuma.io
  names:
    kind: MeshFaultInjection
    listKind: MeshFaultInjectionList
    plural: meshfaultinjections
    singular: meshfaultinjection
    categories:
    - kuma
    shortNames:
    - mfi
  scope: Namespaced
  versions:
  - name: v1alpha1
    served: true
    storage: true
    subresources:
      status: {}
    additionalPrinterColumns:
    - name: Mesh
      type: string
      jsonPath: .metadata.labels.kuma\.io/mesh
    - name: Role
      type: string
      jsonPath: .metadata.labels.kuma\.io/policy-role
    - name: TargetRef Kind
      type: string
      jsonPath: .spec.targetRef.kind
    - name: TargetRef Name
      type: string
      jsonPath: .spec.targetRef.name
      priority: 1
    - name: Accepted
      type: string
      jsonPath: .status.conditions[?(@.type=="Accepted")].status
    - name: Reason
      type: string
      jsonPath: .status.conditions[?(@.type=="Accepted")].reason
    - name: Message
      type: string
      jsonPath: .status.conditions[?(@.type=="Accepted")].message
      priority: 1
    - name: Age
      type: date
      jsonPath: .metadata.creationTimestamp
    schema:
      openAPIV3Schema:
        description: Injects faults into requests, for testing clients.
        type: object
        x-kubernetes-preserve-unknown-fields: true
        properties:
          apiVersion:
            type: string
          kind:
            type: string
          metadata:
            type: object
          spec:
            description: The faults that the selected proxies inject into requests.
            type: object
            x-kubernetes-preserve-unknown-fields: true
            properties:
              targetRef:
                description: The proxies that the policy configures. By default, all proxies of the mesh.
                type: object
                x-kubernetes-preserve-unknown-fields: true
                properties:
                  kind:
                    description: 'The kind of the target. `Mesh` selects everything. Each policy supports only some of the
                      kinds. One of: Dataplane, Mesh, MeshExternalService, MeshGateway, MeshHTTPRoute, MeshMultiZoneService,
                      MeshService, MeshServiceSubset, MeshSubset.'
                    type: string
                    nullable: true
                  name:
                    description: The name of the resource or service to select.
                    type: string
                    nullable: true
                  tags:
                    description: The tags that an inbound or gateway listener must have. Only for `MeshSubset`, `MeshServiceSubset`
                      and `MeshGateway`.
                    type: object
                    additionalProperties:
                      type: string
                      nullable: true
                    nullable: true
                  mesh:
                    description: Must not be set. The target is always in the policy's own mesh.
                    type: string
                    nullable: true
                  proxyTypes:
                    description: The proxy types to select, `Sidecar` or `Gateway`; by default, both. Only for `Mesh` and
                      `MeshSubset`.
                    type: array
                    items:
                      type: string
                      nullable: true
                    nullable: true
                  namespace:
                    description: The Kubernetes namespace of the resource in `name`.
                    type: string
                    nullable: true
                  labels:
                    description: Selects all resources that have these labels. It cannot be combined with `name` or `namespace`.
                    type: object
                    additionalProperties:
                      type: string
                      nullable: true
                    nullable: true
                  sectionName:
                    description: Selects a single service port or Dataplane inbound by its name, or by its number if it has
                      no name.
                    type: string
                    nullable: true
                nullable: true
              from:
                type: array
                items:
                  description: The faults for inbound requests, in the deprecated form that `rules` replaces.
                  type: object
                  x-kubernetes-preserve-unknown-fields: true
                  properties:
                    targetRef:
                      description: 'The clients that the entry applies to, selected by service or tags; `kind: Mesh` for all
                        clients.'
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                      properties:
                        kind:
                          description: 'The kind of the target. `Mesh` selects everything. Each policy supports only some
                            of the kinds. One of: Dataplane, Mesh, MeshExternalService, MeshGateway, MeshHTTPRoute, MeshMultiZoneService,
                            MeshService, MeshServiceSubset, MeshSubset.'
                          type: string
                          nullable: true
                        name:
                          description: The name of the resource or service to select.
                          type: string
                          nullable: true
                        tags:
                          description: The tags that an inbound or gateway listener must have. Only for `MeshSubset`, `MeshServiceSubset`
                            and `MeshGateway`.
                          type: object
                          additionalProperties:
                            type: string
                            nullable: true
                          nullable: true
                        mesh:
                          description: Must not be set. The target is always in the policy's own mesh.
                          type: string
                          nullable: true
                        proxyTypes:
                          description: The proxy types to select, `Sidecar` or `Gateway`; by default, both. Only for `Mesh`
                            and `MeshSubset`.
                          type: array
                          items:
                            type: string
                            nullable: true
                          nullable: true
                        namespace:
                          description: The Kubernetes namespace of the resource in `name`.
                          type: string
                          nullable: true
                        labels:
                          description: Selects all resources that have these labels. It cannot be combined with `name` or
                            `namespace`.
                          type: object
                          additionalProperties:
                            type: string
                            nullable: true
                          nullable: true
                        sectionName:
                          description: Selects a single service port or Dataplane inbound by its name, or by its number if
                            it has no name.
                          type: string
                          nullable: true
                      nullable: true
                    default:
                      description: The faults to inject.
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                      properties:
                        http:
                          description: The faults for HTTP and gRPC requests. Each entry is applied independently of the others.
                          type: array
                          items:
                            description: Faults to inject into HTTP requests.
                            type: object
                            x-kubernetes-preserve-unknown-fields: true
                            properties:
                              abort:
                                description: A fault that answers requests with an HTTP status, instead of forwarding them.
                                type: object
                                x-kubernetes-preserve-unknown-fields: true
                                properties:
                                  httpStatus:
                                    description: The HTTP status of the response, up to 599. A status from 100 to 199 is accepted,
                                      but has no effect.
                                    type: integer
                                    nullable: true
                                  percentage:
                                    description: The percentage of requests to abort, from 0 to 100, as an integer or a decimal
                                      string.
                                    x-kubernetes-preserve-unknown-fields: true
                                    nullable: true
                                nullable: true
                              delay:
                                description: A fault that delays requests before they are forwarded.
                                type: object
                                x-kubernetes-preserve-unknown-fields: true
                                properties:
                                  value:
                                    description: The duration of the delay.
                                    type: string
                                    nullable: true
                                  percentage:
                                    description: The percentage of requests to delay, from 0 to 100, as an integer or a decimal
                                      string.
                                    x-kubernetes-preserve-unknown-fields: true
                                    nullable: true
                                nullable: true
                              responseBandwidth:
                                description: A fault that limits the bandwidth of responses.
                                type: object
                                x-kubernetes-preserve-unknown-fields: true
                                properties:
                                  limit:
                                    description: The maximum bandwidth, as an integer with the unit `kbps`, `Mbps` or `Gbps`,
                                      such as `50Mbps`.
                                    type: string
                                    nullable: true
                                  percentage:
                                    description: The percentage of responses to limit, from 0 to 100, as an integer or a decimal
                                      string.
                                    x-kubernetes-preserve-unknown-fields: true
                                    nullable: true
                                nullable: true
                            nullable: true
                          nullable: true
                      nullable: true
                  nullable: true
                nullable: true
              to:
                type: array
                items:
                  description: The faults for requests that pass through a builtin gateway.
                  type: object
                  x-kubernetes-preserve-unknown-fields: true
                  properties:
                    targetRef:
                      description: 'Must be `kind: Mesh`, which stands for all traffic through the gateway.'
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                      properties:
                        kind:
                          description: 'The kind of the target. `Mesh` selects everything. Each policy supports only some
                            of the kinds. One of: Dataplane, Mesh, MeshExternalService, MeshGateway, MeshHTTPRoute, MeshMultiZoneService,
                            MeshService, MeshServiceSubset, MeshSubset.'
                          type: string
                          nullable: true
                        name:
                          description: The name of the resource or service to select.
                          type: string
                          nullable: true
                        tags:
                          description: The tags that an inbound or gateway listener must have. Only for `MeshSubset`, `MeshServiceSubset`
                            and `MeshGateway`.
                          type: object
                          additionalProperties:
                            type: string
                            nullable: true
                          nullable: true
                        mesh:
                          description: Must not be set. The target is always in the policy's own mesh.
                          type: string
                          nullable: true
                        proxyTypes:
                          description: The proxy types to select, `Sidecar` or `Gateway`; by default, both. Only for `Mesh`
                            and `MeshSubset`.
                          type: array
                          items:
                            type: string
                            nullable: true
                          nullable: true
                        namespace:
                          description: The Kubernetes namespace of the resource in `name`.
                          type: string
                          nullable: true
                        labels:
                          description: Selects all resources that have these labels. It cannot be combined with `name` or
                            `namespace`.
                          type: object
                          additionalProperties:
                            type: string
                            nullable: true
                          nullable: true
                        sectionName:
                          description: Selects a single service port or Dataplane inbound by its name, or by its number if
                            it has no name.
                          type: string
                          nullable: true
                      nullable: true
                    default:
                      description: The faults to inject.
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                      properties:
                        http:
                          description: The faults for HTTP and gRPC requests. Each entry is applied independently of the others.
                          type: array
                          items:
                            description: Faults to inject into HTTP requests.
                            type: object
                            x-kubernetes-preserve-unknown-fields: true
                            properties:
                              abort:
                                description: A fault that answers requests with an HTTP status, instead of forwarding them.
                                type: object
                                x-kubernetes-preserve-unknown-fields: true
                                properties:
                                  httpStatus:
                                    description: The HTTP status of the response, up to 599. A status from 100 to 199 is accepted,
                                      but has no effect.
                                    type: integer
                                    nullable: true
                                  percentage:
                                    description: The percentage of requests to abort, from 0 to 100, as an integer or a decimal
                                      string.
                                    x-kubernetes-preserve-unknown-fields: true
                                    nullable: true
                                nullable: true
                              delay:
                                description: A fault that delays requests before they are forwarded.
                                type: object
                                x-kubernetes-preserve-unknown-fields: true
                                properties:
                                  value:
                                    description: The duration of the delay.
                                    type: string
                                    nullable: true
                                  percentage:
                                    description: The percentage of requests to delay, from 0 to 100, as an integer or a decimal
                                      string.
                                    x-kubernetes-preserve-unknown-fields: true
                                    nullable: true
                                nullable: true
                              responseBandwidth:
                                description: A fault that limits the bandwidth of responses.
                                type: object
                                x-kubernetes-preserve-unknown-fields: true
                                properties:
                                  limit:
                                    description: The maximum bandwidth, as an integer with the unit `kbps`, `Mbps` or `Gbps`,
                                      such as `50Mbps`.
                                    type: string
                                    nullable: true
                                  percentage:
                                    description: The percentage of responses to limit, from 0 to 100, as an integer or a decimal
                                      string.
                                    x-kubernetes-preserve-unknown-fields: true
                                    nullable: true
                                nullable: true
                            nullable: true
                          nullable: true
                      nullable: true
                  nullable: true
                nullable: true
              rules:
                type: array
                items:
                  description: The faults for inbound requests.
                  type: object
                  x-kubernetes-preserve-unknown-fields: true
                  properties:
                    matches:
                      description: The clients and requests that the rule applies to; one of the entries must match. By default,
                        all.
                      type: array
                      items:
                        description: A condition on inbound requests. All fields that are set must match.
                        type: object
                        x-kubernetes-preserve-unknown-fields: true
                        properties:
                          spiffeID:
                            description: A condition on the SPIFFE ID in the client's certificate.
                            type: object
                            x-kubernetes-preserve-unknown-fields: true
                            properties:
                              type:
                                description: 'Whether the ID must equal `value` or begin with it. One of: Exact, Prefix.'
                                type: string
                                nullable: true
                              value:
                                description: A SPIFFE ID or a prefix of one, such as `spiffe://default.east.mesh.local/service/web`.
                                type: string
                                nullable: true
                            nullable: true
                          sni:
                            description: A condition on the server name (SNI) in the client's TLS handshake.
                            type: object
                            x-kubernetes-preserve-unknown-fields: true
                            properties:
                              type:
                                description: 'How the name is matched. Only exact matches are supported. One of: Exact.'
                                type: string
                                nullable: true
                              value:
                                description: The server name.
                                type: string
                                nullable: true
                            nullable: true
                          headers:
                            description: Conditions on the request's headers, all of which must match. Kuma does not have
                              this field.
                            type: array
                            items:
                              description: A condition on an HTTP header.
                              type: object
                              x-kubernetes-preserve-unknown-fields: true
                              properties:
                                type:
                                  description: 'How the header is matched. `Present` and `Absent` take no `value`. One of:
                                    Absent, Exact, Prefix, Present, RegularExpression. Default: ''Exact''.'
                                  type: string
                                  nullable: true
                                name:
                                  description: The header's name, in lower case.
                                  type: string
                                  nullable: true
                                value:
                                  description: The exact value, prefix or RE2 regular expression to match.
                                  type: string
                                  nullable: true
                              nullable: true
                            nullable: true
                        nullable: true
                      nullable: true
                    default:
                      description: The faults to inject.
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                      properties:
                        http:
                          description: The faults for HTTP and gRPC requests. Each entry is applied independently of the others.
                          type: array
                          items:
                            description: Faults to inject into HTTP requests.
                            type: object
                            x-kubernetes-preserve-unknown-fields: true
                            properties:
                              abort:
                                description: A fault that answers requests with an HTTP status, instead of forwarding them.
                                type: object
                                x-kubernetes-preserve-unknown-fields: true
                                properties:
                                  httpStatus:
                                    description: The HTTP status of the response, up to 599. A status from 100 to 199 is accepted,
                                      but has no effect.
                                    type: integer
                                    nullable: true
                                  percentage:
                                    description: The percentage of requests to abort, from 0 to 100, as an integer or a decimal
                                      string.
                                    x-kubernetes-preserve-unknown-fields: true
                                    nullable: true
                                nullable: true
                              delay:
                                description: A fault that delays requests before they are forwarded.
                                type: object
                                x-kubernetes-preserve-unknown-fields: true
                                properties:
                                  value:
                                    description: The duration of the delay.
                                    type: string
                                    nullable: true
                                  percentage:
                                    description: The percentage of requests to delay, from 0 to 100, as an integer or a decimal
                                      string.
                                    x-kubernetes-preserve-unknown-fields: true
                                    nullable: true
                                nullable: true
                              responseBandwidth:
                                description: A fault that limits the bandwidth of responses.
                                type: object
                                x-kubernetes-preserve-unknown-fields: true
                                properties:
                                  limit:
                                    description: The maximum bandwidth, as an integer with the unit `kbps`, `Mbps` or `Gbps`,
                                      such as `50Mbps`.
                                    type: string
                                    nullable: true
                                  percentage:
                                    description: The percentage of responses to limit, from 0 to 100, as an integer or a decimal
                                      string.
                                    x-kubernetes-preserve-unknown-fields: true
                                    nullable: true
                                nullable: true
                            nullable: true
                          nullable: true
                      nullable: true
                  nullable: true
                nullable: true
          status:
            description: What the control plane has observed. The condition Accepted says whether the resource is in effect.
            type: object
            x-kubernetes-preserve-unknown-fields: true
            default:
              observedGeneration: -1
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: meshgatewayinstances.kuma.io
  annotations:
    helm.sh/resource-policy: keep
    argocd.argoproj.io/sync-options: Delete=false,Prune=false,ServerSideApply=true
    kustomize.toolkit.fluxcd.io/prune: disabled
spec:
  group: kuma.io
  names:
    kind: MeshGatewayInstance
    listKind: MeshGatewayInstanceList
    plural: meshgatewayinstances
    singular: meshgatewayinstance
    categories:
    - kuma
  scope: Namespaced
  versions:
  - name: v1alpha1
    served: true
    storage: true
    subresources:
      status: {}
    additionalPrinterColumns:
    - name: Ready
      type: string
      jsonPath: .status.conditions[?(@.type=="Ready")].status
    - name: Reason
      type: string
      jsonPath: .status.conditions[?(@.type=="Ready")].reason
    - name: Age
      type: date
      jsonPath: .metadata.creationTimestamp
    schema:
      openAPIV3Schema:
        description: 'Runs a builtin gateway: a Deployment, and a Service with the ports of its MeshGateway.'
        type: object
        x-kubernetes-preserve-unknown-fields: true
        properties:
          apiVersion:
            type: string
          kind:
            type: string
          metadata:
            type: object
          spec:
            type: object
            x-kubernetes-preserve-unknown-fields: true
            properties:
              replicas:
                type: integer
                description: 'The number of pods. Default: 1.'
              serviceType:
                type: string
                description: 'One of: LoadBalancer (default), ClusterIP, NodePort.'
              tags:
                description: Tags of its Dataplanes. Their service is NAME_NAMESPACE_svc.
                type: object
                x-kubernetes-preserve-unknown-fields: true
              resources:
                description: The requests and limits of the container.
                type: object
                x-kubernetes-preserve-unknown-fields: true
              serviceTemplate:
                description: Labels and annotations in `metadata`, and `spec.loadBalancerIP`.
                type: object
                x-kubernetes-preserve-unknown-fields: true
              podTemplate:
                description: Labels and annotations in `metadata`, and `spec.serviceAccountName`.
                type: object
                x-kubernetes-preserve-unknown-fields: true
          status:
            description: The condition Ready, and the load balancer.
            type: object
            x-kubernetes-preserve-unknown-fields: true
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: meshgateways.kuma.io
  annotations:
    helm.sh/resource-policy: keep
    argocd.argoproj.io/sync-options: Delete=false,Prune=false,ServerSideApply=true
    kustomize.toolkit.fluxcd.io/prune: disabled
spec:
  group: kuma.io
  names:
    kind: MeshGateway
    listKind: MeshGatewayList
    plural: meshgateways
    singular: meshgateway
    categories:
    - kuma
    shortNames:
    - mgw
  scope: Cluster
  versions:
  - name: v1alpha1
    served: true
    storage: true
    subresources:
      status: {}
    additionalPrinterColumns:
    - name: Mesh
      type: string
      jsonPath: .metadata.labels.kuma\.io/mesh
    - name: Accepted
      type: string
      jsonPath: .status.conditions[?(@.type=="Accepted")].status
    - name: Reason
      type: string
      jsonPath: .status.conditions[?(@.type=="Accepted")].reason
    - name: Message
      type: string
      jsonPath: .status.conditions[?(@.type=="Accepted")].message
      priority: 1
    - name: Age
      type: date
      jsonPath: .metadata.creationTimestamp
    schema:
      openAPIV3Schema:
        type: object
        x-kubernetes-preserve-unknown-fields: true
        properties:
          apiVersion:
            type: string
          kind:
            type: string
          metadata:
            type: object
          spec:
            description: 'The listeners of a builtin gateway. MeshHTTPRoutes and MeshTCPRoutes route the traffic that they
              accept. The label `raftmesh.io/trusted-hops: "N"` says that N HTTP load balancers are in front of it, whose
              `X-Forwarded-For` and `X-Forwarded-Proto` it believes. With labels `calling-mesh.raftmesh.io/MESH: "true"`,
              its cross-mesh listeners accept only these meshes. A mesh with a MeshIdentity needs at least one.'
            type: object
            x-kubernetes-preserve-unknown-fields: true
            properties:
              selectors:
                type: array
                items:
                  description: A selector of builtin gateway Dataplanes.
                  type: object
                  x-kubernetes-preserve-unknown-fields: true
                  properties:
                    match:
                      description: The tags that a Dataplane's `networking.gateway` must have, including `kuma.io/service`.
                      type: object
                      additionalProperties:
                        x-kubernetes-preserve-unknown-fields: true
                        nullable: true
                      nullable: true
                  nullable: true
                nullable: true
              tags:
                description: Tags that all listeners get, in addition to their own.
                type: object
                additionalProperties:
                  x-kubernetes-preserve-unknown-fields: true
                  nullable: true
                nullable: true
              conf:
                description: The configuration of the gateway.
                type: object
                x-kubernetes-preserve-unknown-fields: true
                properties:
                  listeners:
                    type: array
                    items:
                      description: A port on which the gateway accepts clients, for one hostname or for all.
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                      properties:
                        hostname:
                          description: The hostname that the listener serves, which may begin with the wildcard `*.`. By default,
                            all hostnames.
                          x-kubernetes-preserve-unknown-fields: true
                          nullable: true
                        port:
                          description: The port on which the gateway listens. Listeners may share a port if they have the
                            same protocol and different hostnames.
                          x-kubernetes-preserve-unknown-fields: true
                          nullable: true
                        protocol:
                          description: 'The protocol that clients speak. It is required, and cannot be `NONE`. One of: HTTP,
                            HTTPS, NONE, TCP, TLS.'
                          x-kubernetes-preserve-unknown-fields: true
                          nullable: true
                        tls:
                          description: The handling of TLS connections from clients.
                          type: object
                          x-kubernetes-preserve-unknown-fields: true
                          properties:
                            mode:
                              description: 'Whether the gateway decrypts the traffic (`TERMINATE`) or forwards it encrypted
                                (`PASSTHROUGH`). `HTTPS` listeners must terminate TLS. One of: NONE, PASSTHROUGH, TERMINATE.'
                              x-kubernetes-preserve-unknown-fields: true
                              nullable: true
                            certificates:
                              description: The server certificates for `TERMINATE`, each with its private key, in PEM. At
                                most two are allowed, for RSA and ECDSA.
                              type: array
                              items:
                                description: A source of data, such as a certificate or a key. Set one of the fields.
                                type: object
                                x-kubernetes-preserve-unknown-fields: true
                                properties:
                                  secret:
                                    description: The name of a Secret in the same mesh.
                                    x-kubernetes-preserve-unknown-fields: true
                                    nullable: true
                                  file:
                                    description: The path of a file on the control plane's hosts.
                                    x-kubernetes-preserve-unknown-fields: true
                                    nullable: true
                                  inline:
                                    description: The data itself, base64-encoded.
                                    x-kubernetes-preserve-unknown-fields: true
                                    nullable: true
                                  inlineString:
                                    description: The data itself, as plain text.
                                    x-kubernetes-preserve-unknown-fields: true
                                    nullable: true
                                nullable: true
                              nullable: true
                            options:
                              description: Further TLS options. None are defined.
                              type: object
                              x-kubernetes-preserve-unknown-fields: true
                              nullable: true
                          nullable: true
                        tags:
                          description: The tags by which a policy's `targetRef` can select this listener.
                          type: object
                          additionalProperties:
                            x-kubernetes-preserve-unknown-fields: true
                            nullable: true
                          nullable: true
                        crossMesh:
                          description: Whether the listener serves the proxies of other meshes, over mTLS, instead of outside
                            clients. It requires the protocol `HTTP`.
                          x-kubernetes-preserve-unknown-fields: true
                          nullable: true
                        resources:
                          description: The resource limits of a listener.
                          type: object
                          x-kubernetes-preserve-unknown-fields: true
                          properties:
                            connectionLimit:
                              description: The maximum number of open connections on the port. By default, there is no limit.
                                Listeners that share a port cannot set different limits.
                              x-kubernetes-preserve-unknown-fields: true
                              nullable: true
                          nullable: true
                      nullable: true
                    nullable: true
                nullable: true
          status:
            description: What the control plane has observed. The condition Accepted says whether the resource is in effect.
            type: object
            x-kubernetes-preserve-unknown-fields: true
            default:
              observedGeneration: -1
          mesh:
            type: string
            nullable: true
            description: The name of its mesh; by default the label kuma.io/mesh.
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: meshglobalratelimits.kuma.io
  annotations:
    helm.sh/resource-policy: keep
    argocd.argoproj.io/sync-options: Delete=false,Prune=false,ServerSideApply=true
    kustomize.toolkit.fluxcd.io/prune: disabled
spec:
  group: kuma.io
  names:
    kind: MeshGlobalRateLimit
    listKind: MeshGlobalRateLimitList
    plural: meshglobalratelimits
    singular: meshglobalratelimit
    categories:
    - kuma
    shortNames:
    - mgrl
  scope: Namespaced
  versions:
  - name: v1alpha1
    served: true
    storage: true
    subresources:
      status: {}
    additionalPrinterColumns:
    - name: Mesh
      type: string
      jsonPath: .metadata.labels.kuma\.io/mesh
    - name: Role
      type: string
      jsonPath: .metadata.labels.kuma\.io/policy-role
    - name: TargetRef Kind
      type: string
      jsonPath: .spec.targetRef.kind
    - name: TargetRef Name
      type: string
      jsonPath: .spec.targetRef.name
      priority: 1
    - name: Accepted
      type: string
      jsonPath: .status.conditions[?(@.type=="Accepted")].status
    - name: Reason
      type: string
      jsonPath: .status.conditions[?(@.type=="Accepted")].reason
    - name: Message
      type: string
      jsonPath: .status.conditions[?(@.type=="Accepted")].message
      priority: 1
    - name: Age
      type: date
      jsonPath: .metadata.creationTimestamp
    schema:
      openAPIV3Schema:
        description: Limits the rate of requests to all instances of a service together.
        type: object
        x-kubernetes-preserve-unknown-fields: true
        properties:
          apiVersion:
            type: string
          kind:
            type: string
          metadata:
            type: object
          spec:
            description: Rate limits that the selected instances of each service share.
            type: object
            x-kubernetes-preserve-unknown-fields: true
            properties:
              targetRef:
                description: The proxies that the policy configures. By default, all proxies of the mesh.
                type: object
                x-kubernetes-preserve-unknown-fields: true
                properties:
                  kind:
                    description: 'The kind of the target. `Mesh` selects everything. Each policy supports only some of the
                      kinds. One of: Dataplane, Mesh, MeshExternalService, MeshGateway, MeshHTTPRoute, MeshMultiZoneService,
                      MeshService, MeshServiceSubset, MeshSubset.'
                    type: string
                    nullable: true
                  name:
                    description: The name of the resource or service to select.
                    type: string
                    nullable: true
                  tags:
                    description: The tags that an inbound or gateway listener must have. Only for `MeshSubset`, `MeshServiceSubset`
                      and `MeshGateway`.
                    type: object
                    additionalProperties:
                      type: string
                      nullable: true
                    nullable: true
                  mesh:
                    description: Must not be set. The target is always in the policy's own mesh.
                    type: string
                    nullable: true
                  proxyTypes:
                    description: The proxy types to select, `Sidecar` or `Gateway`; by default, both. Only for `Mesh` and
                      `MeshSubset`.
                    type: array
                    items:
                      type: string
                      nullable: true
                    nullable: true
                  namespace:
                    description: The Kubernetes namespace of the resource in `name`.
                    type: string
                    nullable: true
                  labels:
                    description: Selects all resources that have these labels. It cannot be combined with `name` or `namespace`.
                    type: object
                    additionalProperties:
                      type: string
                      nullable: true
                    nullable: true
                  sectionName:
                    description: Selects a single service port or Dataplane inbound by its name, or by its number if it has
                      no name.
                    type: string
                    nullable: true
                nullable: true
              from:
                type: array
                items:
                  description: The shared limit for inbound requests, in the deprecated form that `rules` replaces.
                  type: object
                  x-kubernetes-preserve-unknown-fields: true
                  properties:
                    targetRef:
                      description: 'Must be `kind: Mesh`, which stands for all clients.'
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                      properties:
                        kind:
                          description: 'The kind of the target. `Mesh` selects everything. Each policy supports only some
                            of the kinds. One of: Dataplane, Mesh, MeshExternalService, MeshGateway, MeshHTTPRoute, MeshMultiZoneService,
                            MeshService, MeshServiceSubset, MeshSubset.'
                          type: string
                          nullable: true
                        name:
                          description: The name of the resource or service to select.
                          type: string
                          nullable: true
                        tags:
                          description: The tags that an inbound or gateway listener must have. Only for `MeshSubset`, `MeshServiceSubset`
                            and `MeshGateway`.
                          type: object
                          additionalProperties:
                            type: string
                            nullable: true
                          nullable: true
                        mesh:
                          description: Must not be set. The target is always in the policy's own mesh.
                          type: string
                          nullable: true
                        proxyTypes:
                          description: The proxy types to select, `Sidecar` or `Gateway`; by default, both. Only for `Mesh`
                            and `MeshSubset`.
                          type: array
                          items:
                            type: string
                            nullable: true
                          nullable: true
                        namespace:
                          description: The Kubernetes namespace of the resource in `name`.
                          type: string
                          nullable: true
                        labels:
                          description: Selects all resources that have these labels. It cannot be combined with `name` or
                            `namespace`.
                          type: object
                          additionalProperties:
                            type: string
                            nullable: true
                          nullable: true
                        sectionName:
                          description: Selects a single service port or Dataplane inbound by its name, or by its number if
                            it has no name.
                          type: string
                          nullable: true
                      nullable: true
                    default:
                      description: A rate limit that all instances share.
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                      properties:
                        http:
                          description: The limits for HTTP and gRPC requests.
                          type: object
                          x-kubernetes-preserve-unknown-fields: true
                          properties:
                            disabled:
                              description: Whether to turn the limits off, for example to override a less specific policy.
                              type: boolean
                              nullable: true
                            requestRate:
                              description: The limit for all requests together.
                              type: object
                              x-kubernetes-preserve-unknown-fields: true
                              properties:
                                num:
                                  description: The number of requests that all instances together accept in each interval.
                                  type: integer
                                  nullable: true
                                interval:
                                  description: 'The length of the interval: `1s`, `1m`, `1h` or `24h`.'
                                  type: string
                                  nullable: true
                              nullable: true
                            ratelimitOnRequest:
                              type: array
                              items:
                                description: Additional limits for requests that have specific values of a header.
                                type: object
                                x-kubernetes-preserve-unknown-fields: true
                                properties:
                                  kind:
                                    description: 'The part of the request to match. Only headers are supported. One of: OnHeader.'
                                    type: string
                                    nullable: true
                                  name:
                                    description: The header's name, in lower case.
                                    type: string
                                    nullable: true
                                  limits:
                                    type: array
                                    items:
                                      description: The limit for the requests that have one value of the header.
                                      type: object
                                      x-kubernetes-preserve-unknown-fields: true
                                      properties:
                                        value:
                                          description: The header value that the limit applies to.
                                          type: string
                                          nullable: true
                                        requestRate:
                                          description: A request rate that all instances share.
                                          type: object
                                          x-kubernetes-preserve-unknown-fields: true
                                          properties:
                                            num:
                                              description: The number of requests that all instances together accept in each
                                                interval.
                                              type: integer
                                              nullable: true
                                            interval:
                                              description: 'The length of the interval: `1s`, `1m`, `1h` or `24h`.'
                                              type: string
                                              nullable: true
                                          nullable: true
                                      nullable: true
                                    nullable: true
                                nullable: true
                              nullable: true
                            onRateLimit:
                              description: The response to requests that exceed the limit.
                              type: object
                              x-kubernetes-preserve-unknown-fields: true
                              properties:
                                status:
                                  description: The HTTP status of the response, which should be 400 or higher. By default,
                                    429.
                                  type: integer
                                  nullable: true
                                headers:
                                  description: The headers to add to the response.
                                  type: object
                                  x-kubernetes-preserve-unknown-fields: true
                                  properties:
                                    set:
                                      description: Headers to set, replacing any existing values.
                                      type: array
                                      items:
                                        description: An HTTP header with its value.
                                        type: object
                                        x-kubernetes-preserve-unknown-fields: true
                                        properties:
                                          name:
                                            description: The header's name, in lower case.
                                            type: string
                                            nullable: true
                                          value:
                                            description: The header's value. Separate several values with commas.
                                            type: string
                                            nullable: true
                                        nullable: true
                                      nullable: true
                                    add:
                                      description: Headers to add, keeping any existing values.
                                      type: array
                                      items:
                                        description: An HTTP header with its value.
                                        type: object
                                        x-kubernetes-preserve-unknown-fields: true
                                        properties:
                                          name:
                                            description: The header's name, in lower case.
                                            type: string
                                            nullable: true
                                          value:
                                            description: The header's value. Separate several values with commas.
                                            type: string
                                            nullable: true
                                        nullable: true
                                      nullable: true
                                  nullable: true
                              nullable: true
                          nullable: true
                        mode:
                          description: 'Whether requests over the limit are rejected (`Limit`, the default) or only counted
                            (`Shadow`). One of: Limit, Shadow.'
                          type: string
                          nullable: true
                        backend:
                          description: The service that counts the requests of all instances.
                          type: object
                          x-kubernetes-preserve-unknown-fields: true
                          properties:
                            rateLimitService:
                              description: A server that implements Envoy's rate limit protocol, and that proxies call for
                                each request.
                              type: object
                              x-kubernetes-preserve-unknown-fields: true
                              properties:
                                url:
                                  description: 'The server''s URL: `http://host:port`, or `https://host:port` for TLS. Without
                                    it, no server is called, and the limit is divided among the healthy instances.'
                                  type: string
                                  nullable: true
                                timeout:
                                  description: The timeout of one call to the server, from 1ms to 1m. By default, 20ms.
                                  type: string
                                  nullable: true
                                limitOnServiceFail:
                                  description: Whether a request is rejected with status 500 if the call fails. By default,
                                    it is allowed.
                                  type: boolean
                                  nullable: true
                              nullable: true
                          nullable: true
                      nullable: true
                  nullable: true
                nullable: true
              to:
                type: array
                items:
                  description: The shared limit for requests that pass through a builtin gateway.
                  type: object
                  x-kubernetes-preserve-unknown-fields: true
                  properties:
                    targetRef:
                      description: 'Must be `kind: Mesh`, which stands for all traffic through the gateway.'
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                      properties:
                        kind:
                          description: 'The kind of the target. `Mesh` selects everything. Each policy supports only some
                            of the kinds. One of: Dataplane, Mesh, MeshExternalService, MeshGateway, MeshHTTPRoute, MeshMultiZoneService,
                            MeshService, MeshServiceSubset, MeshSubset.'
                          type: string
                          nullable: true
                        name:
                          description: The name of the resource or service to select.
                          type: string
                          nullable: true
                        tags:
                          description: The tags that an inbound or gateway listener must have. Only for `MeshSubset`, `MeshServiceSubset`
                            and `MeshGateway`.
                          type: object
                          additionalProperties:
                            type: string
                            nullable: true
                          nullable: true
                        mesh:
                          description: Must not be set. The target is always in the policy's own mesh.
                          type: string
                          nullable: true
                        proxyTypes:
                          description: The proxy types to select, `Sidecar` or `Gateway`; by default, both. Only for `Mesh`
                            and `MeshSubset`.
                          type: array
                          items:
                            type: string
                            nullable: true
                          nullable: true
                        namespace:
                          description: The Kubernetes namespace of the resource in `name`.
                          type: string
                          nullable: true
                        labels:
                          description: Selects all resources that have these labels. It cannot be combined with `name` or
                            `namespace`.
                          type: object
                          additionalProperties:
                            type: string
                            nullable: true
                          nullable: true
                        sectionName:
                          description: Selects a single service port or Dataplane inbound by its name, or by its number if
                            it has no name.
                          type: string
                          nullable: true
                      nullable: true
                    default:
                      description: A rate limit that all instances share.
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                      properties:
                        http:
                          description: The limits for HTTP and gRPC requests.
                          type: object
                          x-kubernetes-preserve-unknown-fields: true
                          properties:
                            disabled:
                              description: Whether to turn the limits off, for example to override a less specific policy.
                              type: boolean
                              nullable: true
                            requestRate:
                              description: The limit for all requests together.
                              type: object
                              x-kubernetes-preserve-unknown-fields: true
                              properties:
                                num:
                                  description: The number of requests that all instances together accept in each interval.
                                  type: integer
                                  nullable: true
                                interval:
                                  description: 'The length of the interval: `1s`, `1m`, `1h` or `24h`.'
                                  type: string
                                  nullable: true
                              nullable: true
                            ratelimitOnRequest:
                              type: array
                              items:
                                description: Additional limits for requests that have specific values of a header.
                                type: object
                                x-kubernetes-preserve-unknown-fields: true
                                properties:
                                  kind:
                                    description: 'The part of the request to match. Only headers are supported. One of: OnHeader.'
                                    type: string
                                    nullable: true
                                  name:
                                    description: The header's name, in lower case.
                                    type: string
                                    nullable: true
                                  limits:
                                    type: array
                                    items:
                                      description: The limit for the requests that have one value of the header.
                                      type: object
                                      x-kubernetes-preserve-unknown-fields: true
                                      properties:
                                        value:
                                          description: The header value that the limit applies to.
                                          type: string
                                          nullable: true
                                        requestRate:
                                          description: A request rate that all instances share.
                                          type: object
                                          x-kubernetes-preserve-unknown-fields: true
                                          properties:
                                            num:
                                              description: The number of requests that all instances together accept in each
                                                interval.
                                              type: integer
                                              nullable: true
                                            interval:
                                              description: 'The length of the interval: `1s`, `1m`, `1h` or `24h`.'
                                              type: string
                                              nullable: true
                                          nullable: true
                                      nullable: true
                                    nullable: true
                                nullable: true
                              nullable: true
                            onRateLimit:
                              description: The response to requests that exceed the limit.
                              type: object
                              x-kubernetes-preserve-unknown-fields: true
                              properties:
                                status:
                                  description: The HTTP status of the response, which should be 400 or higher. By default,
                                    429.
                                  type: integer
                                  nullable: true
                                headers:
                                  description: The headers to add to the response.
                                  type: object
                                  x-kubernetes-preserve-unknown-fields: true
                                  properties:
                                    set:
                                      description: Headers to set, replacing any existing values.
                                      type: array
                                      items:
                                        description: An HTTP header with its value.
                                        type: object
                                        x-kubernetes-preserve-unknown-fields: true
                                        properties:
                                          name:
                                            description: The header's name, in lower case.
                                            type: string
                                            nullable: true
                                          value:
                                            description: The header's value. Separate several values with commas.
                                            type: string
                                            nullable: true
                                        nullable: true
                                      nullable: true
                                    add:
                                      description: Headers to add, keeping any existing values.
                                      type: array
                                      items:
                                        description: An HTTP header with its value.
                                        type: object
                                        x-kubernetes-preserve-unknown-fields: true
                                        properties:
                                          name:
                                            description: The header's name, in lower case.
                                            type: string
                                            nullable: true
                                          value:
                                            description: The header's value. Separate several values with commas.
                                            type: string
                                            nullable: true
                                        nullable: true
                                      nullable: true
                                  nullable: true
                              nullable: true
                          nullable: true
                        mode:
                          description: 'Whether requests over the limit are rejected (`Limit`, the default) or only counted
                            (`Shadow`). One of: Limit, Shadow.'
                          type: string
                          nullable: true
                        backend:
                          description: The service that counts the requests of all instances.
                          type: object
                          x-kubernetes-preserve-unknown-fields: true
                          properties:
                            rateLimitService:
                              description: A server that implements Envoy's rate limit protocol, and that proxies call for
                                each request.
                              type: object
                              x-kubernetes-preserve-unknown-fields: true
                              properties:
                                url:
                                  description: 'The server''s URL: `http://host:port`, or `https://host:port` for TLS. Without
                                    it, no server is called, and the limit is divided among the healthy instances.'
                                  type: string
                                  nullable: true
                                timeout:
                                  description: The timeout of one call to the server, from 1ms to 1m. By default, 20ms.
                                  type: string
                                  nullable: true
                                limitOnServiceFail:
                                  description: Whether a request is rejected with status 500 if the call fails. By default,
                                    it is allowed.
                                  type: boolean
                                  nullable: true
                              nullable: true
                          nullable: true
                      nullable: true
                  nullable: true
                nullable: true
              rules:
                type: array
                items:
                  description: The shared limit for inbound requests.
                  type: object
                  x-kubernetes-preserve-unknown-fields: true
                  properties:
                    default:
                      description: A rate limit that all instances share.
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                      properties:
                        http:
                          description: The limits for HTTP and gRPC requests.
                          type: object
                          x-kubernetes-preserve-unknown-fields: true
                          properties:
                            disabled:
                              description: Whether to turn the limits off, for example to override a less specific policy.
                              type: boolean
                              nullable: true
                            requestRate:
                              description: The limit for all requests together.
                              type: object
                              x-kubernetes-preserve-unknown-fields: true
                              properties:
                                num:
                                  description: The number of requests that all instances together accept in each interval.
                                  type: integer
                                  nullable: true
                                interval:
                                  description: 'The length of the interval: `1s`, `1m`, `1h` or `24h`.'
                                  type: string
                                  nullable: true
                              nullable: true
                            ratelimitOnRequest:
                              type: array
                              items:
                                description: Additional limits for requests that have specific values of a header.
                                type: object
                                x-kubernetes-preserve-unknown-fields: true
                                properties:
                                  kind:
                                    description: 'The part of the request to match. Only headers are supported. One of: OnHeader.'
                                    type: string
                                    nullable: true
                                  name:
                                    description: The header's name, in lower case.
                                    type: string
                                    nullable: true
                                  limits:
                                    type: array
                                    items:
                                      description: The limit for the requests that have one value of the header.
                                      type: object
                                      x-kubernetes-preserve-unknown-fields: true
                                      properties:
                                        value:
                                          description: The header value that the limit applies to.
                                          type: string
                                          nullable: true
                                        requestRate:
                                          description: A request rate that all instances share.
                                          type: object
                                          x-kubernetes-preserve-unknown-fields: true
                                          properties:
                                            num:
                                              description: The number of requests that all instances together accept in each
                                                interval.
                                              type: integer
                                              nullable: true
                                            interval:
                                              description: 'The length of the interval: `1s`, `1m`, `1h` or `24h`.'
                                              type: string
                                              nullable: true
                                          nullable: true
                                      nullable: true
                                    nullable: true
                                nullable: true
                              nullable: true
                            onRateLimit:
                              description: The response to requests that exceed the limit.
                              type: object
                              x-kubernetes-preserve-unknown-fields: true
                              properties:
                                status:
                                  description: The HTTP status of the response, which should be 400 or higher. By default,
                                    429.
                                  type: integer
                                  nullable: true
                                headers:
                                  description: The headers to add to the response.
                                  type: object
                                  x-kubernetes-preserve-unknown-fields: true
                                  properties:
                                    set:
                                      description: Headers to set, replacing any existing values.
                                      type: array
                                      items:
                                        description: An HTTP header with its value.
                                        type: object
                                        x-kubernetes-preserve-unknown-fields: true
                                        properties:
                                          name:
                                            description: The header's name, in lower case.
                                            type: string
                                            nullable: true
                                          value:
                                            description: The header's value. Separate several values with commas.
                                            type: string
                                            nullable: true
                                        nullable: true
                                      nullable: true
                                    add:
                                      description: Headers to add, keeping any existing values.
                                      type: array
                                      items:
                                        description: An HTTP header with its value.
                                        type: object
                                        x-kubernetes-preserve-unknown-fields: true
                                        properties:
                                          name:
                                            description: The header's name, in lower case.
                                            type: string
                                            nullable: true
                                          value:
                                            description: The header's value. Separate several values with commas.
                                            type: string
                                            nullable: true
                                        nullable: true
                                      nullable: true
                                  nullable: true
                              nullable: true
                          nullable: true
                        mode:
                          description: 'Whether requests over the limit are rejected (`Limit`, the default) or only counted
                            (`Shadow`). One of: Limit, Shadow.'
                          type: string
                          nullable: true
                        backend:
                          description: The service that counts the requests of all instances.
                          type: object
                          x-kubernetes-preserve-unknown-fields: true
                          properties:
                            rateLimitService:
                              description: A server that implements Envoy's rate limit protocol, and that proxies call for
                                each request.
                              type: object
                              x-kubernetes-preserve-unknown-fields: true
                              properties:
                                url:
                                  description: 'The server''s URL: `http://host:port`, or `https://host:port` for TLS. Without
                                    it, no server is called, and the limit is divided among the healthy instances.'
                                  type: string
                                  nullable: true
                                timeout:
                                  description: The timeout of one call to the server, from 1ms to 1m. By default, 20ms.
                                  type: string
                                  nullable: true
                                limitOnServiceFail:
                                  description: Whether a request is rejected with status 500 if the call fails. By default,
                                    it is allowed.
                                  type: boolean
                                  nullable: true
                              nullable: true
                          nullable: true
                      nullable: true
                  nullable: true
                nullable: true
          status:
            description: What the control plane has observed. The condition Accepted says whether the resource is in effect.
            type: object
            x-kubernetes-preserve-unknown-fields: true
            default:
              observedGeneration: -1
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: meshhealthchecks.kuma.io
  annotations:
    helm.sh/resource-policy: keep
    argocd.argoproj.io/sync-options: Delete=false,Prune=false,ServerSideApply=true
    kustomize.toolkit.fluxcd.io/prune: disabled
spec:
  group: kuma.io
  names:
    kind: MeshHealthCheck
    listKind: MeshHealthCheckList
    plural: meshhealthchecks
    singular: meshhealthcheck
    categories:
    - kuma
    shortNames:
    - mhc
  scope: Namespaced
  versions:
  - name: v1alpha1
    served: true
    storage: true
    subresources:
      status: {}
    additionalPrinterColumns:
    - name: Mesh
      type: string
      jsonPath: .metadata.labels.kuma\.io/mesh
    - name: Role
      type: string
      jsonPath: .metadata.labels.kuma\.io/policy-role
    - name: TargetRef Kind
      type: string
      jsonPath: .spec.targetRef.kind
    - name: TargetRef Name
      type: string
      jsonPath: .spec.targetRef.name
      priority: 1
    - name: Accepted
      type: string
      jsonPath: .status.conditions[?(@.type=="Accepted")].status
    - name: Reason
      type: string
      jsonPath: .status.conditions[?(@.type=="Accepted")].reason
    - name: Message
      type: string
      jsonPath: .status.conditions[?(@.type=="Accepted")].message
      priority: 1
    - name: Age
      type: date
      jsonPath: .metadata.creationTimestamp
    schema:
      openAPIV3Schema:
        description: How the endpoints of a destination are probed.
        type: object
        x-kubernetes-preserve-unknown-fields: true
        properties:
          apiVersion:
            type: string
          kind:
            type: string
          metadata:
            type: object
          spec:
            description: The active health checks that the selected proxies run against their destinations.
            type: object
            x-kubernetes-preserve-unknown-fields: true
            properties:
              targetRef:
                description: The proxies that the policy configures. By default, all proxies of the mesh.
                type: object
                x-kubernetes-preserve-unknown-fields: true
                properties:
                  kind:
                    description: 'The kind of the target. `Mesh` selects everything. Each policy supports only some of the
                      kinds. One of: Dataplane, Mesh, MeshExternalService, MeshGateway, MeshHTTPRoute, MeshMultiZoneService,
                      MeshService, MeshServiceSubset, MeshSubset.'
                    type: string
                    nullable: true
                  name:
                    description: The name of the resource or service to select.
                    type: string
                    nullable: true
                  tags:
                    description: The tags that an inbound or gateway listener must have. Only for `MeshSubset`, `MeshServiceSubset`
                      and `MeshGateway`.
                    type: object
                    additionalProperties:
                      type: string
                      nullable: true
                    nullable: true
                  mesh:
                    description: Must not be set. The target is always in the policy's own mesh.
                    type: string
                    nullable: true
                  proxyTypes:
                    description: The proxy types to select, `Sidecar` or `Gateway`; by default, both. Only for `Mesh` and
                      `MeshSubset`.
                    type: array
                    items:
                      type: string
                      nullable: true
                    nullable: true
                  namespace:
                    description: The Kubernetes namespace of the resource in `name`.
                    type: string
                    nullable: true
                  labels:
                    description: Selects all resources that have these labels. It cannot be combined with `name` or `namespace`.
                    type: object
                    additionalProperties:
                      type: string
                      nullable: true
                    nullable: true
                  sectionName:
                    description: Selects a single service port or Dataplane inbound by its name, or by its number if it has
                      no name.
                    type: string
                    nullable: true
                nullable: true
              to:
                type: array
                items:
                  description: The health checks of a destination's endpoints.
                  type: object
                  x-kubernetes-preserve-unknown-fields: true
                  properties:
                    targetRef:
                      description: 'The destination that the entry applies to, or `kind: Mesh` for all destinations.'
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                      properties:
                        kind:
                          description: 'The kind of the target. `Mesh` selects everything. Each policy supports only some
                            of the kinds. One of: Dataplane, Mesh, MeshExternalService, MeshGateway, MeshHTTPRoute, MeshMultiZoneService,
                            MeshService, MeshServiceSubset, MeshSubset.'
                          type: string
                          nullable: true
                        name:
                          description: The name of the resource or service to select.
                          type: string
                          nullable: true
                        tags:
                          description: The tags that an inbound or gateway listener must have. Only for `MeshSubset`, `MeshServiceSubset`
                            and `MeshGateway`.
                          type: object
                          additionalProperties:
                            type: string
                            nullable: true
                          nullable: true
                        mesh:
                          description: Must not be set. The target is always in the policy's own mesh.
                          type: string
                          nullable: true
                        proxyTypes:
                          description: The proxy types to select, `Sidecar` or `Gateway`; by default, both. Only for `Mesh`
                            and `MeshSubset`.
                          type: array
                          items:
                            type: string
                            nullable: true
                          nullable: true
                        namespace:
                          description: The Kubernetes namespace of the resource in `name`.
                          type: string
                          nullable: true
                        labels:
                          description: Selects all resources that have these labels. It cannot be combined with `name` or
                            `namespace`.
                          type: object
                          additionalProperties:
                            type: string
                            nullable: true
                          nullable: true
                        sectionName:
                          description: Selects a single service port or Dataplane inbound by its name, or by its number if
                            it has no name.
                          type: string
                          nullable: true
                      nullable: true
                    default:
                      description: The health checks, their timing and their thresholds. At least one of `tcp`, `http` and
                        `grpc` must be set.
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                      properties:
                        interval:
                          description: The time between two checks of an endpoint. By default, 1m.
                          type: string
                          nullable: true
                        timeout:
                          description: The timeout of one check. By default, 15s.
                          type: string
                          nullable: true
                        unhealthyThreshold:
                          description: The number of consecutive failures that make an endpoint unhealthy. By default, 5.
                          type: integer
                          nullable: true
                        healthyThreshold:
                          description: The number of consecutive successes that make an endpoint healthy again. By default,
                            1.
                          type: integer
                          nullable: true
                        initialJitter:
                          description: The maximum random delay before the first check. By default, there is none.
                          type: string
                          nullable: true
                        intervalJitter:
                          description: The maximum random time that is added to each interval. By default, there is none.
                          type: string
                          nullable: true
                        intervalJitterPercent:
                          description: The maximum random time that is added to each interval, as a percentage of `interval`.
                          type: integer
                          nullable: true
                        healthyPanicThreshold:
                          description: 'The percentage of healthy endpoints below which the proxy ignores health, and sends
                            traffic to all endpoints. Deprecated: set it in a MeshCircuitBreaker.'
                          x-kubernetes-preserve-unknown-fields: true
                          nullable: true
                        failTrafficOnPanic:
                          description: Whether all requests fail below the panic threshold, instead of going to all endpoints.
                            By default, false.
                          type: boolean
                          nullable: true
                        eventLogPath:
                          description: The absolute path of a file on the proxy's host to which changes of health are logged.
                          type: string
                          nullable: true
                        alwaysLogHealthCheckFailures:
                          description: Whether every failed check is logged to `eventLogPath`, and not only the first. By
                            default, false.
                          type: boolean
                          nullable: true
                        noTrafficInterval:
                          description: The time between two checks of a destination that has never been called. By default,
                            1m. Keep it above the duration of the slowest check, or Envoy may use a changed destination before
                            it has found a healthy instance.
                          type: string
                          nullable: true
                        tcp:
                          description: A check that opens a TCP connection, and optionally exchanges data. It is used for
                            TCP destinations, and in place of an `http` or `grpc` check that is disabled.
                          type: object
                          x-kubernetes-preserve-unknown-fields: true
                          properties:
                            disabled:
                              description: Whether to turn the TCP check off.
                              type: boolean
                              nullable: true
                            send:
                              description: The text to send after connecting. It is sent as written, without base64 decoding.
                              type: string
                              nullable: true
                            receive:
                              description: The pieces of text that the response must contain, in this order. They are compared
                                as written, without base64 decoding.
                              type: array
                              items:
                                type: string
                                nullable: true
                              nullable: true
                          nullable: true
                        http:
                          description: A check that sends an HTTP request. It is used for destinations with the protocol `http`
                            or `http2`.
                          type: object
                          x-kubernetes-preserve-unknown-fields: true
                          properties:
                            disabled:
                              description: Whether to turn the HTTP check off. The `tcp` check is then used, if there is one.
                              type: boolean
                              nullable: true
                            path:
                              description: The path to request. By default, `/`.
                              type: string
                              nullable: true
                            requestHeadersToAdd:
                              description: The headers to send with each check.
                              type: object
                              x-kubernetes-preserve-unknown-fields: true
                              properties:
                                set:
                                  description: Headers to set, replacing any existing values.
                                  type: array
                                  items:
                                    description: An HTTP header with its value.
                                    type: object
                                    x-kubernetes-preserve-unknown-fields: true
                                    properties:
                                      name:
                                        description: The header's name, in lower case.
                                        type: string
                                        nullable: true
                                      value:
                                        description: The header's value. Separate several values with commas.
                                        type: string
                                        nullable: true
                                    nullable: true
                                  nullable: true
                                add:
                                  description: Headers to add, keeping any existing values.
                                  type: array
                                  items:
                                    description: An HTTP header with its value.
                                    type: object
                                    x-kubernetes-preserve-unknown-fields: true
                                    properties:
                                      name:
                                        description: The header's name, in lower case.
                                        type: string
                                        nullable: true
                                      value:
                                        description: The header's value. Separate several values with commas.
                                        type: string
                                        nullable: true
                                    nullable: true
                                  nullable: true
                              nullable: true
                            expectedStatuses:
                              description: The response statuses that count as healthy. By default, only 200.
                              type: array
                              items:
                                type: integer
                                nullable: true
                              nullable: true
                          nullable: true
                        grpc:
                          description: A check that calls the standard gRPC health service. It is used for destinations with
                            the protocol `grpc`.
                          type: object
                          x-kubernetes-preserve-unknown-fields: true
                          properties:
                            disabled:
                              description: Whether to turn the gRPC check off. The `tcp` check is then used, if there is one.
                              type: boolean
                              nullable: true
                            serviceName:
                              description: The gRPC service whose health is requested. By default, that of the whole server.
                              type: string
                              nullable: true
                            authority:
                              description: The value of the `:authority` header. By default, the name of the Envoy cluster.
                              type: string
                              nullable: true
                          nullable: true
                        reuseConnection:
                          description: Whether the connection stays open between checks. By default, true.
                          type: boolean
                          nullable: true
                      nullable: true
                  nullable: true
                nullable: true
          status:
            description: What the control plane has observed. The condition Accepted says whether the resource is in effect.
            type: object
            x-kubernetes-preserve-unknown-fields: true
            default:
              observedGeneration: -1
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: meshhttproutes.kuma.io
  annotations:
    helm.sh/resource-policy: keep
    argocd.argoproj.io/sync-options: Delete=false,Prune=false,ServerSideApply=true
    kustomize.toolkit.fluxcd.io/prune: disabled
spec:
  group: kuma.io
  names:
    kind: MeshHTTPRoute
    listKind: MeshHTTPRouteList
    plural: meshhttproutes
    singular: meshhttproute
    categories:
    - kuma
    shortNames:
    - mhttpr
  scope: Namespaced
  versions:
  - name: v1alpha1
    served: true
    storage: true
    subresources:
      status: {}
    additionalPrinterColumns:
    - name: Mesh
      type: string
      jsonPath: .metadata.labels.kuma\.io/mesh
    - name: Role
      type: string
      jsonPath: .metadata.labels.kuma\.io/policy-role
    - name: TargetRef Kind
      type: string
      jsonPath: .spec.targetRef.kind
    - name: TargetRef Name
      type: string
      jsonPath: .spec.targetRef.name
      priority: 1
    - name: Accepted
      type: string
      jsonPath: .status.conditions[?(@.type=="Accepted")].status
    - name: Reason
      type: string
      jsonPath: .status.conditions[?(@.type=="Accepted")].reason
    - name: Message
      type: string
      jsonPath: .status.conditions[?(@.type=="Accepted")].message
      priority: 1
    - name: Age
      type: date
      jsonPath: .metadata.creationTimestamp
    schema:
      openAPIV3Schema:
        description: Routes HTTP requests to destinations, and modifies them.
        type: object
        x-kubernetes-preserve-unknown-fields: true
        properties:
          apiVersion:
            type: string
          kind:
            type: string
          metadata:
            type: object
          spec:
            description: The routes for the HTTP requests that the selected proxies send.
            type: object
            x-kubernetes-preserve-unknown-fields: true
            properties:
              targetRef:
                description: The proxies that the policy configures. By default, all proxies of the mesh.
                type: object
                x-kubernetes-preserve-unknown-fields: true
                properties:
                  kind:
                    description: 'The kind of the target. `Mesh` selects everything. Each policy supports only some of the
                      kinds. One of: Dataplane, Mesh, MeshExternalService, MeshGateway, MeshHTTPRoute, MeshMultiZoneService,
                      MeshService, MeshServiceSubset, MeshSubset.'
                    type: string
                    nullable: true
                  name:
                    description: The name of the resource or service to select.
                    type: string
                    nullable: true
                  tags:
                    description: The tags that an inbound or gateway listener must have. Only for `MeshSubset`, `MeshServiceSubset`
                      and `MeshGateway`.
                    type: object
                    additionalProperties:
                      type: string
                      nullable: true
                    nullable: true
                  mesh:
                    description: Must not be set. The target is always in the policy's own mesh.
                    type: string
                    nullable: true
                  proxyTypes:
                    description: The proxy types to select, `Sidecar` or `Gateway`; by default, both. Only for `Mesh` and
                      `MeshSubset`.
                    type: array
                    items:
                      type: string
                      nullable: true
                    nullable: true
                  namespace:
                    description: The Kubernetes namespace of the resource in `name`.
                    type: string
                    nullable: true
                  labels:
                    description: Selects all resources that have these labels. It cannot be combined with `name` or `namespace`.
                    type: object
                    additionalProperties:
                      type: string
                      nullable: true
                    nullable: true
                  sectionName:
                    description: Selects a single service port or Dataplane inbound by its name, or by its number if it has
                      no name.
                    type: string
                    nullable: true
                nullable: true
              to:
                type: array
                items:
                  description: The routing rules for the requests to a destination.
                  type: object
                  x-kubernetes-preserve-unknown-fields: true
                  properties:
                    hostnames:
                      description: The hostnames to which the rules are limited; by default, all. Only for routes of a MeshGateway.
                      type: array
                      items:
                        type: string
                        nullable: true
                      nullable: true
                    targetRef:
                      description: 'The service whose requests are routed. For routes of a MeshGateway, it must be `kind:
                        Mesh`.'
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                      properties:
                        kind:
                          description: 'The kind of the target. `Mesh` selects everything. Each policy supports only some
                            of the kinds. One of: Dataplane, Mesh, MeshExternalService, MeshGateway, MeshHTTPRoute, MeshMultiZoneService,
                            MeshService, MeshServiceSubset, MeshSubset.'
                          type: string
                          nullable: true
                        name:
                          description: The name of the resource or service to select.
                          type: string
                          nullable: true
                        tags:
                          description: The tags that an inbound or gateway listener must have. Only for `MeshSubset`, `MeshServiceSubset`
                            and `MeshGateway`.
                          type: object
                          additionalProperties:
                            type: string
                            nullable: true
                          nullable: true
                        mesh:
                          description: Must not be set. The target is always in the policy's own mesh.
                          type: string
                          nullable: true
                        proxyTypes:
                          description: The proxy types to select, `Sidecar` or `Gateway`; by default, both. Only for `Mesh`
                            and `MeshSubset`.
                          type: array
                          items:
                            type: string
                            nullable: true
                          nullable: true
                        namespace:
                          description: The Kubernetes namespace of the resource in `name`.
                          type: string
                          nullable: true
                        labels:
                          description: Selects all resources that have these labels. It cannot be combined with `name` or
                            `namespace`.
                          type: object
                          additionalProperties:
                            type: string
                            nullable: true
                          nullable: true
                        sectionName:
                          description: Selects a single service port or Dataplane inbound by its name, or by its number if
                            it has no name.
                          type: string
                          nullable: true
                      nullable: true
                    rules:
                      type: array
                      items:
                        description: 'A routing rule: conditions on requests, and the handling of those that match.'
                        type: object
                        x-kubernetes-preserve-unknown-fields: true
                        properties:
                          matches:
                            description: The requests that the rule applies to. A request must match at least one entry.
                            type: array
                            items:
                              description: A set of conditions on a request, all of which must hold.
                              type: object
                              x-kubernetes-preserve-unknown-fields: true
                              properties:
                                path:
                                  description: A condition on the request path.
                                  type: object
                                  x-kubernetes-preserve-unknown-fields: true
                                  properties:
                                    value:
                                      description: The path or prefix, beginning with `/`, or the RE2 regular expression to
                                        match.
                                      type: string
                                      nullable: true
                                    type:
                                      description: 'How the path is matched. `PathPrefix` matches whole segments: `/v1` matches
                                        `/v1/users`, but not `/v10`. One of: Exact, PathPrefix, RegularExpression.'
                                      type: string
                                      nullable: true
                                  nullable: true
                                method:
                                  description: 'The HTTP method that the request must have. One of: CONNECT, DELETE, GET,
                                    HEAD, OPTIONS, PATCH, POST, PUT, TRACE.'
                                  type: string
                                  nullable: true
                                queryParams:
                                  type: array
                                  items:
                                    description: A condition on a query parameter.
                                    type: object
                                    x-kubernetes-preserve-unknown-fields: true
                                    properties:
                                      type:
                                        description: 'How the parameter''s value is matched. One of: Exact, RegularExpression.'
                                        type: string
                                        nullable: true
                                      name:
                                        description: The parameter's name.
                                        type: string
                                        nullable: true
                                      value:
                                        description: The exact value or the RE2 regular expression to match.
                                        type: string
                                        nullable: true
                                    nullable: true
                                  nullable: true
                                headers:
                                  type: array
                                  items:
                                    description: A condition on an HTTP header.
                                    type: object
                                    x-kubernetes-preserve-unknown-fields: true
                                    properties:
                                      type:
                                        description: 'How the header is matched. `Present` and `Absent` take no `value`. One
                                          of: Absent, Exact, Prefix, Present, RegularExpression. Default: ''Exact''.'
                                        type: string
                                        nullable: true
                                      name:
                                        description: The header's name, in lower case.
                                        type: string
                                        nullable: true
                                      value:
                                        description: The exact value, prefix or RE2 regular expression to match.
                                        type: string
                                        nullable: true
                                    nullable: true
                                  nullable: true
                              nullable: true
                            nullable: true
                          default:
                            description: The filters and destinations for the matching requests.
                            type: object
                            x-kubernetes-preserve-unknown-fields: true
                            properties:
                              filters:
                                type: array
                                items:
                                  description: A processing step for the matching requests or their responses.
                                  type: object
                                  x-kubernetes-preserve-unknown-fields: true
                                  properties:
                                    type:
                                      description: 'The type of filter. The field of the same name holds its settings. One
                                        of: RequestHeaderModifier, RequestMirror, RequestRedirect, ResponseHeaderModifier,
                                        URLRewrite.'
                                      type: string
                                      nullable: true
                                    requestHeaderModifier:
                                      description: A filter that changes the headers of requests.
                                      type: object
                                      x-kubernetes-preserve-unknown-fields: true
                                      properties:
                                        set:
                                          description: Headers to set, replacing any existing values.
                                          type: array
                                          items:
                                            description: An HTTP header with its value.
                                            type: object
                                            x-kubernetes-preserve-unknown-fields: true
                                            properties:
                                              name:
                                                description: The header's name, in lower case.
                                                type: string
                                                nullable: true
                                              value:
                                                description: The header's value. Separate several values with commas.
                                                type: string
                                                nullable: true
                                            nullable: true
                                          nullable: true
                                        add:
                                          description: Headers to add, keeping any existing values.
                                          type: array
                                          items:
                                            description: An HTTP header with its value.
                                            type: object
                                            x-kubernetes-preserve-unknown-fields: true
                                            properties:
                                              name:
                                                description: The header's name, in lower case.
                                                type: string
                                                nullable: true
                                              value:
                                                description: The header's value. Separate several values with commas.
                                                type: string
                                                nullable: true
                                            nullable: true
                                          nullable: true
                                        remove:
                                          description: The names of headers to remove.
                                          type: array
                                          items:
                                            type: string
                                            nullable: true
                                          nullable: true
                                      nullable: true
                                    responseHeaderModifier:
                                      description: A filter that changes the headers of responses.
                                      type: object
                                      x-kubernetes-preserve-unknown-fields: true
                                      properties:
                                        set:
                                          description: Headers to set, replacing any existing values.
                                          type: array
                                          items:
                                            description: An HTTP header with its value.
                                            type: object
                                            x-kubernetes-preserve-unknown-fields: true
                                            properties:
                                              name:
                                                description: The header's name, in lower case.
                                                type: string
                                                nullable: true
                                              value:
                                                description: The header's value. Separate several values with commas.
                                                type: string
                                                nullable: true
                                            nullable: true
                                          nullable: true
                                        add:
                                          description: Headers to add, keeping any existing values.
                                          type: array
                                          items:
                                            description: An HTTP header with its value.
                                            type: object
                                            x-kubernetes-preserve-unknown-fields: true
                                            properties:
                                              name:
                                                description: The header's name, in lower case.
                                                type: string
                                                nullable: true
                                              value:
                                                description: The header's value. Separate several values with commas.
                                                type: string
                                                nullable: true
                                            nullable: true
                                          nullable: true
                                        remove:
                                          description: The names of headers to remove.
                                          type: array
                                          items:
                                            type: string
                                            nullable: true
                                          nullable: true
                                      nullable: true
                                    requestRedirect:
                                      description: A filter that answers with a redirect, instead of forwarding the request.
                                      type: object
                                      x-kubernetes-preserve-unknown-fields: true
                                      properties:
                                        scheme:
                                          description: 'The scheme of the new location. By default, that of the request. One
                                            of: http, https.'
                                          type: string
                                          nullable: true
                                        hostname:
                                          description: The hostname of the new location. By default, that of the request.
                                          type: string
                                          nullable: true
                                        path:
                                          description: The path of the new location. By default, that of the request.
                                          type: object
                                          x-kubernetes-preserve-unknown-fields: true
                                          properties:
                                            type:
                                              description: 'Whether the whole path or only the matched prefix is replaced.
                                                The field of the same name holds the replacement. One of: ReplaceFullPath,
                                                ReplacePrefixMatch.'
                                              type: string
                                              nullable: true
                                            replaceFullPath:
                                              description: The new path.
                                              type: string
                                              nullable: true
                                            replacePrefixMatch:
                                              description: The replacement for the matched prefix. All matches of the rule
                                                must have a `PathPrefix`.
                                              type: string
                                              nullable: true
                                          nullable: true
                                        port:
                                          description: The port of the new location. By default, the usual one of its scheme
                                            if `scheme` or `hostname` is set, and otherwise that of the request.
                                          type: integer
                                          nullable: true
                                        statusCode:
                                          description: 'The HTTP status of the redirect. One of: 301, 302, 303, 307, 308.
                                            Default: 302.'
                                          type: integer
                                          nullable: true
                                      nullable: true
                                    urlRewrite:
                                      description: A filter that rewrites the host and the path of a request before it is
                                        forwarded.
                                      type: object
                                      x-kubernetes-preserve-unknown-fields: true
                                      properties:
                                        hostname:
                                          description: The new value of the `Host` header.
                                          type: string
                                          nullable: true
                                        path:
                                          description: A replacement for the request path.
                                          type: object
                                          x-kubernetes-preserve-unknown-fields: true
                                          properties:
                                            type:
                                              description: 'Whether the whole path or only the matched prefix is replaced.
                                                The field of the same name holds the replacement. One of: ReplaceFullPath,
                                                ReplacePrefixMatch.'
                                              type: string
                                              nullable: true
                                            replaceFullPath:
                                              description: The new path.
                                              type: string
                                              nullable: true
                                            replacePrefixMatch:
                                              description: The replacement for the matched prefix. All matches of the rule
                                                must have a `PathPrefix`.
                                              type: string
                                              nullable: true
                                          nullable: true
                                        hostToBackendHostname:
                                          description: Whether to set the `Host` header to the hostname of the chosen endpoint,
                                            unless `hostname` is set. Only for routes of a MeshGateway.
                                          type: boolean
                                          nullable: true
                                      nullable: true
                                    requestMirror:
                                      description: A filter that sends copies of requests to another destination, and ignores
                                        its responses.
                                      type: object
                                      x-kubernetes-preserve-unknown-fields: true
                                      properties:
                                        percentage:
                                          description: The percentage of requests to copy, from 0 to 100, as an integer or
                                            a decimal string. By default, 100.
                                          x-kubernetes-preserve-unknown-fields: true
                                          nullable: true
                                        backendRef:
                                          description: The destination that receives the copies.
                                          type: object
                                          x-kubernetes-preserve-unknown-fields: true
                                          properties:
                                            kind:
                                              description: 'The kind of the destination: `MeshService`, `MeshServiceSubset`,
                                                `MeshExternalService` or `MeshMultiZoneService`. One of: Dataplane, Mesh,
                                                MeshExternalService, MeshGateway, MeshHTTPRoute, MeshMultiZoneService, MeshService,
                                                MeshServiceSubset, MeshSubset.'
                                              type: string
                                              nullable: true
                                            name:
                                              description: The name of the service.
                                              type: string
                                              nullable: true
                                            tags:
                                              description: The tags that the service's instances must have. Only for `MeshServiceSubset`.
                                              type: object
                                              additionalProperties:
                                                type: string
                                                nullable: true
                                              nullable: true
                                            mesh:
                                              description: Must not be set. The destination is always in the route's own mesh.
                                              type: string
                                              nullable: true
                                            proxyTypes:
                                              description: Must not be set for a destination.
                                              type: array
                                              items:
                                                type: string
                                                nullable: true
                                              nullable: true
                                            namespace:
                                              description: The Kubernetes namespace of the service in `name`.
                                              type: string
                                              nullable: true
                                            labels:
                                              description: Selects the service by its labels. It cannot be combined with `name`
                                                or `namespace`.
                                              type: object
                                              additionalProperties:
                                                type: string
                                                nullable: true
                                              nullable: true
                                            sectionName:
                                              description: The name of the service's port.
                                              type: string
                                              nullable: true
                                            weight:
                                              description: 'The destination''s share of the traffic, relative to the sum of
                                                all weights in the rule. Default: 1.'
                                              type: integer
                                              nullable: true
                                            port:
                                              description: The number of the service's port. A MeshMultiZoneService requires
                                                it.
                                              type: integer
                                              nullable: true
                                          nullable: true
                                      nullable: true
                                  nullable: true
                                nullable: true
                              backendRefs:
                                description: The destinations among which the requests are split by weight.
                                type: array
                                items:
                                  description: A destination to which a route sends requests.
                                  type: object
                                  x-kubernetes-preserve-unknown-fields: true
                                  properties:
                                    kind:
                                      description: 'The kind of the destination: `MeshService`, `MeshServiceSubset`, `MeshExternalService`
                                        or `MeshMultiZoneService`. One of: Dataplane, Mesh, MeshExternalService, MeshGateway,
                                        MeshHTTPRoute, MeshMultiZoneService, MeshService, MeshServiceSubset, MeshSubset.'
                                      type: string
                                      nullable: true
                                    name:
                                      description: The name of the service.
                                      type: string
                                      nullable: true
                                    tags:
                                      description: The tags that the service's instances must have. Only for `MeshServiceSubset`.
                                      type: object
                                      additionalProperties:
                                        type: string
                                        nullable: true
                                      nullable: true
                                    mesh:
                                      description: Must not be set. The destination is always in the route's own mesh.
                                      type: string
                                      nullable: true
                                    proxyTypes:
                                      description: Must not be set for a destination.
                                      type: array
                                      items:
                                        type: string
                                        nullable: true
                                      nullable: true
                                    namespace:
                                      description: The Kubernetes namespace of the service in `name`.
                                      type: string
                                      nullable: true
                                    labels:
                                      description: Selects the service by its labels. It cannot be combined with `name` or
                                        `namespace`.
                                      type: object
                                      additionalProperties:
                                        type: string
                                        nullable: true
                                      nullable: true
                                    sectionName:
                                      description: The name of the service's port.
                                      type: string
                                      nullable: true
                                    weight:
                                      description: 'The destination''s share of the traffic, relative to the sum of all weights
                                        in the rule. Default: 1.'
                                      type: integer
                                      nullable: true
                                    port:
                                      description: The number of the service's port. A MeshMultiZoneService requires it.
                                      type: integer
                                      nullable: true
                                    filters:
                                      description: The filters for the requests that go to this destination only.
                                      type: array
                                      items:
                                        description: A processing step for the requests that go to one destination of a rule.
                                        type: object
                                        x-kubernetes-preserve-unknown-fields: true
                                        properties:
                                          type:
                                            description: 'The type of filter. A destination supports only this one. One of:
                                              RequestHeaderModifier.'
                                            type: string
                                            nullable: true
                                          requestHeaderModifier:
                                            description: The changes to the headers of requests. The rule's own filters are
                                              applied after them.
                                            type: object
                                            x-kubernetes-preserve-unknown-fields: true
                                            properties:
                                              set:
                                                description: Headers to set, replacing any existing values.
                                                type: array
                                                items:
                                                  description: An HTTP header with its value.
                                                  type: object
                                                  x-kubernetes-preserve-unknown-fields: true
                                                  properties:
                                                    name:
                                                      description: The header's name, in lower case.
                                                      type: string
                                                      nullable: true
                                                    value:
                                                      description: The header's value. Separate several values with commas.
                                                      type: string
                                                      nullable: true
                                                  nullable: true
                                                nullable: true
                                              add:
                                                description: Headers to add, keeping any existing values.
                                                type: array
                                                items:
                                                  description: An HTTP header with its value.
                                                  type: object
                                                  x-kubernetes-preserve-unknown-fields: true
                                                  properties:
                                                    name:
                                                      description: The header's name, in lower case.
                                                      type: string
                                                      nullable: true
                                                    value:
                                                      description: The header's value. Separate several values with commas.
                                                      type: string
                                                      nullable: true
                                                  nullable: true
                                                nullable: true
                                              remove:
                                                description: The names of headers to remove.
                                                type: array
                                                items:
                                                  type: string
                                                  nullable: true
                                                nullable: true
                                            nullable: true
                                        nullable: true
                                      nullable: true
                                  nullable: true
                                nullable: true
                            nullable: true
                        nullable: true
                      nullable: true
                  nullable: true
                nullable: true
          status:
            description: What the control plane has observed. The condition Accepted says whether the resource is in effect.
            type: object
            x-kubernetes-preserve-unknown-fields: true
            default:
              observedGeneration: -1
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: meshidentities.kuma.io
  annotations:
    helm.sh/resource-policy: keep
    argocd.argoproj.io/sync-options: Delete=false,Prune=false,ServerSideApply=true
    kustomize.toolkit.fluxcd.io/prune: disabled
spec:
  group: kuma.io
  names:
    kind: MeshIdentity
    listKind: MeshIdentityList
    plural: meshidentities
    singular: meshidentity
    categories:
    - kuma
    shortNames:
    - mid
  scope: Namespaced
  versions:
  - name: v1alpha1
    served: true
    storage: true
    subresources:
      status: {}
    additionalPrinterColumns:
    - name: Mesh
      type: string
      jsonPath: .metadata.labels.kuma\.io/mesh
    - name: Accepted
      type: string
      jsonPath: .status.conditions[?(@.type=="Accepted")].status
    - name: Reason
      type: string
      jsonPath: .status.conditions[?(@.type=="Accepted")].reason
    - name: Message
      type: string
      jsonPath: .status.conditions[?(@.type=="Accepted")].message
      priority: 1
    - name: Age
      type: date
      jsonPath: .metadata.creationTimestamp
    schema:
      openAPIV3Schema:
        type: object
        x-kubernetes-preserve-unknown-fields: true
        properties:
          apiVersion:
            type: string
          kind:
            type: string
          metadata:
            type: object
          spec:
            description: A SPIFFE identity for the selected proxies, and the issuer of their certificates.
            type: object
            x-kubernetes-preserve-unknown-fields: true
            properties:
              selector:
                description: The proxies that get the identity. If several MeshIdentities select a proxy, the one with the
                  most labels takes precedence, and then the first by name.
                type: object
                x-kubernetes-preserve-unknown-fields: true
                properties:
                  dataplane:
                    description: Selects Dataplanes by their labels. An empty selector selects all; without one, none is selected.
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                    properties:
                      matchLabels:
                        description: The labels that a resource must all have, with these values.
                        type: object
                        additionalProperties:
                          type: string
                          nullable: true
                        nullable: true
                    nullable: true
                nullable: true
              spiffeID:
                description: Go templates for the two parts of the SPIFFE ID, `spiffe://<trustDomain><path>`.
                type: object
                x-kubernetes-preserve-unknown-fields: true
                properties:
                  trustDomain:
                    description: The template for the trust domain, which can use `.Mesh` and `.Zone`. By default, `{{ .Mesh
                      }}.{{ .Zone }}.mesh.local`.
                    type: string
                    nullable: true
                  path:
                    description: The template for the path, which must begin with `/`. By default, `/ns/{{ .Namespace }}/sa/{{
                      .ServiceAccount }}` on Kubernetes, and `/workload/{{ .Workload }}` elsewhere.
                    type: string
                    nullable: true
                nullable: true
              provider:
                description: The issuer of the certificates. An identity without a provider issues none. It only announces
                  its SPIFFE IDs to clients, ahead of a change.
                type: object
                x-kubernetes-preserve-unknown-fields: true
                properties:
                  type:
                    description: 'The type of provider. The field of the same name holds its settings. One of: Bundled, Extension,
                      Spire.'
                    type: string
                    nullable: true
                  bundled:
                    description: The provider with which the control plane itself issues certificates, from a generated or
                      provided CA.
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                    properties:
                      meshTrustCreation:
                        description: 'Whether the control plane creates a MeshTrust for the CA, so that proxies trust it.
                          By default, `Enabled`. One of: Disabled, Enabled.'
                        type: string
                        nullable: true
                      insecureAllowSelfSigned:
                        description: Whether a self-signed CA, such as a generated one, is accepted. By default, false.
                        type: boolean
                        nullable: true
                      autogenerate:
                        description: The generation of a CA by the control plane.
                        type: object
                        x-kubernetes-preserve-unknown-fields: true
                        properties:
                          enabled:
                            description: Whether the control plane generates a self-signed CA, and stores it in Secrets. `ca`
                              must then be absent.
                            type: boolean
                            nullable: true
                        nullable: true
                      ca:
                        description: A CA that you provide, instead of a generated one.
                        type: object
                        x-kubernetes-preserve-unknown-fields: true
                        properties:
                          certificate:
                            description: The source of the CA's certificate, in PEM.
                            type: object
                            x-kubernetes-preserve-unknown-fields: true
                            properties:
                              type:
                                description: 'The type of source, which selects the field `file`, `secretRef`, `envVar` or
                                  `insecureInline`. One of: EnvVar, File, InsecureInline, Secret.'
                                type: string
                                nullable: true
                              file:
                                description: A file on the hosts of the control plane replicas that holds the data.
                                type: object
                                x-kubernetes-preserve-unknown-fields: true
                                properties:
                                  path:
                                    description: The file's absolute path, without `..`.
                                    type: string
                                    nullable: true
                                nullable: true
                              secretRef:
                                description: A reference to a Secret in the same mesh.
                                type: object
                                x-kubernetes-preserve-unknown-fields: true
                                properties:
                                  kind:
                                    description: 'The kind of the referenced resource. One of: Secret.'
                                    type: string
                                    nullable: true
                                  name:
                                    description: The name of the Secret.
                                    type: string
                                    nullable: true
                                nullable: true
                              envVar:
                                description: An environment variable of the control plane replicas that holds the data.
                                type: object
                                x-kubernetes-preserve-unknown-fields: true
                                properties:
                                  name:
                                    description: The name of the variable.
                                    type: string
                                    nullable: true
                                nullable: true
                              insecureInline:
                                description: Data that is stored in the resource itself.
                                type: object
                                x-kubernetes-preserve-unknown-fields: true
                                properties:
                                  value:
                                    description: The data, as plain text.
                                    type: string
                                    nullable: true
                                nullable: true
                            nullable: true
                          privateKey:
                            description: The source of the CA's private key, in PEM.
                            type: object
                            x-kubernetes-preserve-unknown-fields: true
                            properties:
                              type:
                                description: 'The type of source, which selects the field `file`, `secretRef`, `envVar` or
                                  `insecureInline`. One of: EnvVar, File, InsecureInline, Secret.'
                                type: string
                                nullable: true
                              file:
                                description: A file on the hosts of the control plane replicas that holds the data.
                                type: object
                                x-kubernetes-preserve-unknown-fields: true
                                properties:
                                  path:
                                    description: The file's absolute path, without `..`.
                                    type: string
                                    nullable: true
                                nullable: true
                              secretRef:
                                description: A reference to a Secret in the same mesh.
                                type: object
                                x-kubernetes-preserve-unknown-fields: true
                                properties:
                                  kind:
                                    description: 'The kind of the referenced resource. One of: Secret.'
                                    type: string
                                    nullable: true
                                  name:
                                    description: The name of the Secret.
                                    type: string
                                    nullable: true
                                nullable: true
                              envVar:
                                description: An environment variable of the control plane replicas that holds the data.
                                type: object
                                x-kubernetes-preserve-unknown-fields: true
                                properties:
                                  name:
                                    description: The name of the variable.
                                    type: string
                                    nullable: true
                                nullable: true
                              insecureInline:
                                description: Data that is stored in the resource itself.
                                type: object
                                x-kubernetes-preserve-unknown-fields: true
                                properties:
                                  value:
                                    description: The data, as plain text.
                                    type: string
                                    nullable: true
                                nullable: true
                            nullable: true
                        nullable: true
                      certificateParameters:
                        description: The settings for the certificates that are issued to proxies.
                        type: object
                        x-kubernetes-preserve-unknown-fields: true
                        properties:
                          expiry:
                            description: The lifetime of a proxy certificate. By default, 24h.
                            type: string
                            nullable: true
                        nullable: true
                    nullable: true
                  spire:
                    description: The provider with which the SPIRE agent on each proxy's host issues certificates.
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                    properties:
                      agent:
                        description: The connection from Envoy to the SPIRE agent.
                        type: object
                        x-kubernetes-preserve-unknown-fields: true
                        properties:
                          timeout:
                            description: The timeout for connecting to the agent. By default, 1s.
                            type: string
                            nullable: true
                        nullable: true
                    nullable: true
                  extension:
                    description: An external CA, which signs the certificates with a key that the control plane does not have.
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                    properties:
                      name:
                        description: 'The type of the CA: `vault`, `acmpca`, `certmanager` or `command`.'
                        type: string
                        nullable: true
                      config:
                        description: '`authority` is the CA''s name in the setting `externalAuthorities`, and `roots` has
                          the CA certificates that proxies trust, in PEM. `expiry` is the lifetime of a proxy certificate;
                          by default, 24h.'
                        x-kubernetes-preserve-unknown-fields: true
                        nullable: true
                    nullable: true
                nullable: true
          status:
            description: What the control plane has observed. The condition Accepted says whether the resource is in effect.
            type: object
            x-kubernetes-preserve-unknown-fields: true
            properties:
              conditions:
                description: The identity's conditions. `Ready` says whether its certificates can be issued.
                type: array
                items:
                  description: An observation about the resource, in the form of a Kubernetes condition.
                  type: object
                  x-kubernetes-preserve-unknown-fields: true
                  properties:
                    type:
                      description: The aspect that the condition reports on.
                      x-kubernetes-preserve-unknown-fields: true
                    status:
                      description: 'Whether the condition holds. One of: False, True, Unknown.'
                      x-kubernetes-preserve-unknown-fields: true
                    reason:
                      description: A machine-readable word that explains the status.
                      x-kubernetes-preserve-unknown-fields: true
                    message:
                      description: A human-readable explanation of the status.
                      x-kubernetes-preserve-unknown-fields: true
              trustDomain:
                description: The trust domain, as it was rendered when the identity first became ready. It does not change
                  afterwards.
                x-kubernetes-preserve-unknown-fields: true
            default:
              observedGeneration: -1
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: meshjwts.kuma.io
  annotations:
    helm.sh/resource-policy: keep
    argocd.argoproj.io/sync-options: Delete=false,Prune=false,ServerSideApply=true
    kustomize.toolkit.fluxcd.io/prune: disabled
spec:
  group: kuma.io
  names:
    kind: MeshJWT
    listKind: MeshJWTList
    plural: meshjwts
    singular: meshjwt
    categories:
    - kuma
    shortNames:
    - mjwt
  scope: Namespaced
  versions:
  - name: v1alpha1
    served: true
    storage: true
    subresources:
      status: {}
    additionalPrinterColumns:
    - name: Mesh
      type: string
      jsonPath: .metadata.labels.kuma\.io/mesh
    - name: Role
      type: string
      jsonPath: .metadata.labels.kuma\.io/policy-role
    - name: TargetRef Kind
      type: string
      jsonPath: .spec.targetRef.kind
    - name: TargetRef Name
      type: string
      jsonPath: .spec.targetRef.name
      priority: 1
    - name: Accepted
      type: string
      jsonPath: .status.conditions[?(@.type=="Accepted")].status
    - name: Reason
      type: string
      jsonPath: .status.conditions[?(@.type=="Accepted")].reason
    - name: Message
      type: string
      jsonPath: .status.conditions[?(@.type=="Accepted")].message
      priority: 1
    - name: Age
      type: date
      jsonPath: .metadata.creationTimestamp
    schema:
      openAPIV3Schema:
        description: Verifies the tokens of end users, and allows requests by claim, method and path.
        type: object
        x-kubernetes-preserve-unknown-fields: true
        properties:
          apiVersion:
            type: string
          kind:
            type: string
          metadata:
            type: object
          spec:
            description: The JSON Web Tokens that the selected proxies require from end users. A selected port that does not
              speak HTTP refuses all connections.
            type: object
            x-kubernetes-preserve-unknown-fields: true
            properties:
              targetRef:
                description: The proxies that the policy configures. By default, all proxies of the mesh.
                type: object
                x-kubernetes-preserve-unknown-fields: true
                properties:
                  kind:
                    description: 'The kind of the target. `Mesh` selects everything. Each policy supports only some of the
                      kinds. One of: Dataplane, Mesh, MeshExternalService, MeshGateway, MeshHTTPRoute, MeshMultiZoneService,
                      MeshService, MeshServiceSubset, MeshSubset.'
                    type: string
                    nullable: true
                  name:
                    description: The name of the resource or service to select.
                    type: string
                    nullable: true
                  tags:
                    description: The tags that an inbound or gateway listener must have. Only for `MeshSubset`, `MeshServiceSubset`
                      and `MeshGateway`.
                    type: object
                    additionalProperties:
                      type: string
                      nullable: true
                    nullable: true
                  mesh:
                    description: Must not be set. The target is always in the policy's own mesh.
                    type: string
                    nullable: true
                  proxyTypes:
                    description: The proxy types to select, `Sidecar` or `Gateway`; by default, both. Only for `Mesh` and
                      `MeshSubset`.
                    type: array
                    items:
                      type: string
                      nullable: true
                    nullable: true
                  namespace:
                    description: The Kubernetes namespace of the resource in `name`.
                    type: string
                    nullable: true
                  labels:
                    description: Selects all resources that have these labels. It cannot be combined with `name` or `namespace`.
                    type: object
                    additionalProperties:
                      type: string
                      nullable: true
                    nullable: true
                  sectionName:
                    description: Selects a single service port or Dataplane inbound by its name, or by its number if it has
                      no name.
                    type: string
                    nullable: true
                nullable: true
              to:
                type: array
                items:
                  description: The token requirements for requests that arrive at a builtin gateway.
                  type: object
                  x-kubernetes-preserve-unknown-fields: true
                  properties:
                    targetRef:
                      description: 'Must be `kind: Mesh`, which stands for all traffic through the gateway.'
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                      properties:
                        kind:
                          description: 'The kind of the target. `Mesh` selects everything. Each policy supports only some
                            of the kinds. One of: Dataplane, Mesh, MeshExternalService, MeshGateway, MeshHTTPRoute, MeshMultiZoneService,
                            MeshService, MeshServiceSubset, MeshSubset.'
                          type: string
                          nullable: true
                        name:
                          description: The name of the resource or service to select.
                          type: string
                          nullable: true
                        tags:
                          description: The tags that an inbound or gateway listener must have. Only for `MeshSubset`, `MeshServiceSubset`
                            and `MeshGateway`.
                          type: object
                          additionalProperties:
                            type: string
                            nullable: true
                          nullable: true
                        mesh:
                          description: Must not be set. The target is always in the policy's own mesh.
                          type: string
                          nullable: true
                        proxyTypes:
                          description: The proxy types to select, `Sidecar` or `Gateway`; by default, both. Only for `Mesh`
                            and `MeshSubset`.
                          type: array
                          items:
                            type: string
                            nullable: true
                          nullable: true
                        namespace:
                          description: The Kubernetes namespace of the resource in `name`.
                          type: string
                          nullable: true
                        labels:
                          description: Selects all resources that have these labels. It cannot be combined with `name` or
                            `namespace`.
                          type: object
                          additionalProperties:
                            type: string
                            nullable: true
                          nullable: true
                        sectionName:
                          description: Selects a single service port or Dataplane inbound by its name, or by its number if
                            it has no name.
                          type: string
                          nullable: true
                      nullable: true
                    default:
                      description: The accepted token issuers and the allowed requests. The lists of a more specific policy
                        replace those of other policies.
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                      properties:
                        providers:
                          type: array
                          items:
                            description: An issuer whose tokens are accepted.
                            type: object
                            x-kubernetes-preserve-unknown-fields: true
                            properties:
                              issuer:
                                description: The value that a token's `iss` claim must have.
                                type: string
                                nullable: true
                              audiences:
                                description: The accepted audiences. A token's `aud` claim must contain at least one of them.
                                type: array
                                items:
                                  type: string
                                  nullable: true
                                nullable: true
                              jwks:
                                description: The issuer's public keys, as a JSON Web Key Set. Set either `inline` or `url`.
                                type: object
                                x-kubernetes-preserve-unknown-fields: true
                                properties:
                                  inline:
                                    description: The key set itself, as JSON text.
                                    type: string
                                    nullable: true
                                  url:
                                    description: The URL from which each proxy fetches the key set. It must use `https`, or
                                      `http` on the loopback address.
                                    type: string
                                    nullable: true
                                  caCert:
                                    description: The CA certificates, in PEM, that verify the server at `url`. By default,
                                      those of the proxy's host.
                                    type: string
                                    nullable: true
                                  cacheDuration:
                                    description: The time after which the keys are fetched again, from 1s to 24h. By default,
                                      5m.
                                    type: string
                                    nullable: true
                                nullable: true
                              forwardToken:
                                description: Whether the `Authorization` header is passed on to the application. By default,
                                  true.
                                type: boolean
                                nullable: true
                              claimsToHeaders:
                                type: array
                                items:
                                  description: A claim that is passed to the application in a request header.
                                  type: object
                                  x-kubernetes-preserve-unknown-fields: true
                                  properties:
                                    claim:
                                      description: The claim's name. Dots separate the names of nested objects.
                                      type: string
                                      nullable: true
                                    header:
                                      description: The header's name, which must begin with `x-`. A value that the client
                                        has sent in it is removed.
                                      type: string
                                      nullable: true
                                  nullable: true
                                nullable: true
                            nullable: true
                          nullable: true
                        allow:
                          description: The allowed requests. A request must match at least one entry. Without the list, every
                            request with a valid token is allowed.
                          type: array
                          items:
                            description: A set of allowed requests. All conditions that are set must hold.
                            type: object
                            x-kubernetes-preserve-unknown-fields: true
                            properties:
                              methods:
                                description: The HTTP methods, of which the request must have one.
                                type: array
                                items:
                                  description: 'One of: CONNECT, DELETE, GET, HEAD, OPTIONS, PATCH, POST, PUT, TRACE.'
                                  type: string
                                  nullable: true
                                nullable: true
                              paths:
                                description: The path conditions, of which at least one must match.
                                type: array
                                items:
                                  description: A condition on the request path, without the query string.
                                  type: object
                                  x-kubernetes-preserve-unknown-fields: true
                                  properties:
                                    value:
                                      description: The path or prefix to match, beginning with `/`.
                                      type: string
                                      nullable: true
                                    type:
                                      description: 'How the path is matched. `PathPrefix` matches whole segments: `/v1` matches
                                        `/v1/users`, but not `/v10`. One of: Exact, PathPrefix. Default: ''PathPrefix''.'
                                      type: string
                                      nullable: true
                                  nullable: true
                                nullable: true
                              claims:
                                description: The claim conditions, all of which must match.
                                type: array
                                items:
                                  description: A condition on a claim of the token.
                                  type: object
                                  x-kubernetes-preserve-unknown-fields: true
                                  properties:
                                    name:
                                      description: The claim's name.
                                      type: string
                                      nullable: true
                                    values:
                                      description: The accepted values. The claim must be one of these strings or Booleans,
                                        or a list that contains one. The claims `scope` and `scp` are read as lists of words.
                                      type: array
                                      items:
                                        type: string
                                        nullable: true
                                      nullable: true
                                    within:
                                      description: For a nested claim, the names of the objects that contain it, outermost
                                        first.
                                      type: array
                                      items:
                                        type: string
                                        nullable: true
                                      nullable: true
                                  nullable: true
                                nullable: true
                              anonymous:
                                description: Whether these requests are allowed without a token. It cannot be true together
                                  with `claims`.
                                type: boolean
                                nullable: true
                            nullable: true
                          nullable: true
                        disabled:
                          description: Whether to turn the verification of tokens off, whatever other policies say.
                          type: boolean
                          nullable: true
                      nullable: true
                  nullable: true
                nullable: true
              rules:
                type: array
                items:
                  description: The token requirements for inbound requests.
                  type: object
                  x-kubernetes-preserve-unknown-fields: true
                  properties:
                    default:
                      description: The accepted token issuers and the allowed requests. The lists of a more specific policy
                        replace those of other policies.
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                      properties:
                        providers:
                          type: array
                          items:
                            description: An issuer whose tokens are accepted.
                            type: object
                            x-kubernetes-preserve-unknown-fields: true
                            properties:
                              issuer:
                                description: The value that a token's `iss` claim must have.
                                type: string
                                nullable: true
                              audiences:
                                description: The accepted audiences. A token's `aud` claim must contain at least one of them.
                                type: array
                                items:
                                  type: string
                                  nullable: true
                                nullable: true
                              jwks:
                                description: The issuer's public keys, as a JSON Web Key Set. Set either `inline` or `url`.
                                type: object
                                x-kubernetes-preserve-unknown-fields: true
                                properties:
                                  inline:
                                    description: The key set itself, as JSON text.
                                    type: string
                                    nullable: true
                                  url:
                                    description: The URL from which each proxy fetches the key set. It must use `https`, or
                                      `http` on the loopback address.
                                    type: string
                                    nullable: true
                                  caCert:
                                    description: The CA certificates, in PEM, that verify the server at `url`. By default,
                                      those of the proxy's host.
                                    type: string
                                    nullable: true
                                  cacheDuration:
                                    description: The time after which the keys are fetched again, from 1s to 24h. By default,
                                      5m.
                                    type: string
                                    nullable: true
                                nullable: true
                              forwardToken:
                                description: Whether the `Authorization` header is passed on to the application. By default,
                                  true.
                                type: boolean
                                nullable: true
                              claimsToHeaders:
                                type: array
                                items:
                                  description: A claim that is passed to the application in a request header.
                                  type: object
                                  x-kubernetes-preserve-unknown-fields: true
                                  properties:
                                    claim:
                                      description: The claim's name. Dots separate the names of nested objects.
                                      type: string
                                      nullable: true
                                    header:
                                      description: The header's name, which must begin with `x-`. A value that the client
                                        has sent in it is removed.
                                      type: string
                                      nullable: true
                                  nullable: true
                                nullable: true
                            nullable: true
                          nullable: true
                        allow:
                          description: The allowed requests. A request must match at least one entry. Without the list, every
                            request with a valid token is allowed.
                          type: array
                          items:
                            description: A set of allowed requests. All conditions that are set must hold.
                            type: object
                            x-kubernetes-preserve-unknown-fields: true
                            properties:
                              methods:
                                description: The HTTP methods, of which the request must have one.
                                type: array
                                items:
                                  description: 'One of: CONNECT, DELETE, GET, HEAD, OPTIONS, PATCH, POST, PUT, TRACE.'
                                  type: string
                                  nullable: true
                                nullable: true
                              paths:
                                description: The path conditions, of which at least one must match.
                                type: array
                                items:
                                  description: A condition on the request path, without the query string.
                                  type: object
                                  x-kubernetes-preserve-unknown-fields: true
                                  properties:
                                    value:
                                      description: The path or prefix to match, beginning with `/`.
                                      type: string
                                      nullable: true
                                    type:
                                      description: 'How the path is matched. `PathPrefix` matches whole segments: `/v1` matches
                                        `/v1/users`, but not `/v10`. One of: Exact, PathPrefix. Default: ''PathPrefix''.'
                                      type: string
                                      nullable: true
                                  nullable: true
                                nullable: true
                              claims:
                                description: The claim conditions, all of which must match.
                                type: array
                                items:
                                  description: A condition on a claim of the token.
                                  type: object
                                  x-kubernetes-preserve-unknown-fields: true
                                  properties:
                                    name:
                                      description: The claim's name.
                                      type: string
                                      nullable: true
                                    values:
                                      description: The accepted values. The claim must be one of these strings or Booleans,
                                        or a list that contains one. The claims `scope` and `scp` are read as lists of words.
                                      type: array
                                      items:
                                        type: string
                                        nullable: true
                                      nullable: true
                                    within:
                                      description: For a nested claim, the names of the objects that contain it, outermost
                                        first.
                                      type: array
                                      items:
                                        type: string
                                        nullable: true
                                      nullable: true
                                  nullable: true
                                nullable: true
                              anonymous:
                                description: Whether these requests are allowed without a token. It cannot be true together
                                  with `claims`.
                                type: boolean
                                nullable: true
                            nullable: true
                          nullable: true
                        disabled:
                          description: Whether to turn the verification of tokens off, whatever other policies say.
                          type: boolean
                          nullable: true
                      nullable: true
                  nullable: true
                nullable: true
          status:
            description: What the control plane has observed. The condition Accepted says whether the resource is in effect.
            type: object
            x-kubernetes-preserve-unknown-fields: true
            default:
              observedGeneration: -1
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: meshloadbalancingstrategies.kuma.io
  annotations:
    helm.sh/resource-policy: keep
    argocd.argoproj.io/sync-options: Delete=false,Prune=false,ServerSideApply=true
    kustomize.toolkit.fluxcd.io/prune: disabled
spec:
  group: kuma.io
  names:
    kind: MeshLoadBalancingStrategy
    listKind: MeshLoadBalancingStrategyList
    plural: meshloadbalancingstrategies
    singular: meshloadbalancingstrategy
    categories:
    - kuma
    shortNames:
    - mlbs
  scope: Namespaced
  versions:
  - name: v1alpha1
    served: true
    storage: true
    subresources:
      status: {}
    additionalPrinterColumns:
    - name: Mesh
      type: string
      jsonPath: .metadata.labels.kuma\.io/mesh
    - name: Role
      type: string
      jsonPath: .metadata.labels.kuma\.io/policy-role
    - name: TargetRef Kind
      type: string
      jsonPath: .spec.targetRef.kind
    - name: TargetRef Name
      type: string
      jsonPath: .spec.targetRef.name
      priority: 1
    - name: Accepted
      type: string
      jsonPath: .status.conditions[?(@.type=="Accepted")].status
    - name: Reason
      type: string
      jsonPath: .status.conditions[?(@.type=="Accepted")].reason
    - name: Message
      type: string
      jsonPath: .status.conditions[?(@.type=="Accepted")].message
      priority: 1
    - name: Age
      type: date
      jsonPath: .metadata.creationTimestamp
    schema:
      openAPIV3Schema:
        description: Selects the endpoint of a request, and its zone.
        type: object
        x-kubernetes-preserve-unknown-fields: true
        properties:
          apiVersion:
            type: string
          kind:
            type: string
          metadata:
            type: object
          spec:
            description: The load balancing of the traffic that the selected proxies send.
            type: object
            x-kubernetes-preserve-unknown-fields: true
            properties:
              targetRef:
                description: The proxies that the policy configures. By default, all proxies of the mesh.
                type: object
                x-kubernetes-preserve-unknown-fields: true
                properties:
                  kind:
                    description: 'The kind of the target. `Mesh` selects everything. Each policy supports only some of the
                      kinds. One of: Dataplane, Mesh, MeshExternalService, MeshGateway, MeshHTTPRoute, MeshMultiZoneService,
                      MeshService, MeshServiceSubset, MeshSubset.'
                    type: string
                    nullable: true
                  name:
                    description: The name of the resource or service to select.
                    type: string
                    nullable: true
                  tags:
                    description: The tags that an inbound or gateway listener must have. Only for `MeshSubset`, `MeshServiceSubset`
                      and `MeshGateway`.
                    type: object
                    additionalProperties:
                      type: string
                      nullable: true
                    nullable: true
                  mesh:
                    description: Must not be set. The target is always in the policy's own mesh.
                    type: string
                    nullable: true
                  proxyTypes:
                    description: The proxy types to select, `Sidecar` or `Gateway`; by default, both. Only for `Mesh` and
                      `MeshSubset`.
                    type: array
                    items:
                      type: string
                      nullable: true
                    nullable: true
                  namespace:
                    description: The Kubernetes namespace of the resource in `name`.
                    type: string
                    nullable: true
                  labels:
                    description: Selects all resources that have these labels. It cannot be combined with `name` or `namespace`.
                    type: object
                    additionalProperties:
                      type: string
                      nullable: true
                    nullable: true
                  sectionName:
                    description: Selects a single service port or Dataplane inbound by its name, or by its number if it has
                      no name.
                    type: string
                    nullable: true
                nullable: true
              to:
                type: array
                items:
                  description: The load balancing among a destination's endpoints.
                  type: object
                  x-kubernetes-preserve-unknown-fields: true
                  properties:
                    targetRef:
                      description: 'The destination that the entry applies to, or `kind: Mesh` for all destinations.'
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                      properties:
                        kind:
                          description: 'The kind of the target. `Mesh` selects everything. Each policy supports only some
                            of the kinds. One of: Dataplane, Mesh, MeshExternalService, MeshGateway, MeshHTTPRoute, MeshMultiZoneService,
                            MeshService, MeshServiceSubset, MeshSubset.'
                          type: string
                          nullable: true
                        name:
                          description: The name of the resource or service to select.
                          type: string
                          nullable: true
                        tags:
                          description: The tags that an inbound or gateway listener must have. Only for `MeshSubset`, `MeshServiceSubset`
                            and `MeshGateway`.
                          type: object
                          additionalProperties:
                            type: string
                            nullable: true
                          nullable: true
                        mesh:
                          description: Must not be set. The target is always in the policy's own mesh.
                          type: string
                          nullable: true
                        proxyTypes:
                          description: The proxy types to select, `Sidecar` or `Gateway`; by default, both. Only for `Mesh`
                            and `MeshSubset`.
                          type: array
                          items:
                            type: string
                            nullable: true
                          nullable: true
                        namespace:
                          description: The Kubernetes namespace of the resource in `name`.
                          type: string
                          nullable: true
                        labels:
                          description: Selects all resources that have these labels. It cannot be combined with `name` or
                            `namespace`.
                          type: object
                          additionalProperties:
                            type: string
                            nullable: true
                          nullable: true
                        sectionName:
                          description: Selects a single service port or Dataplane inbound by its name, or by its number if
                            it has no name.
                          type: string
                          nullable: true
                      nullable: true
                    default:
                      description: The load-balancing algorithm, the inputs to its hash, and the locality preferences.
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                      properties:
                        localityAwareness:
                          description: The preference for endpoints that are close to the client.
                          type: object
                          x-kubernetes-preserve-unknown-fields: true
                          properties:
                            disabled:
                              description: Whether to turn the preference off, so that the endpoints of all zones are treated
                                equally.
                              type: boolean
                              nullable: true
                            localZone:
                              description: The preferences among the endpoints in the client's own zone.
                              type: object
                              x-kubernetes-preserve-unknown-fields: true
                              properties:
                                affinityTags:
                                  description: The tags that define the preferred endpoints, most important first. An endpoint
                                    counts for the first tag that it shares with the client.
                                  type: array
                                  items:
                                    description: A tag by which the client prefers the endpoints that have the same value
                                      as itself.
                                    type: object
                                    x-kubernetes-preserve-unknown-fields: true
                                    properties:
                                      key:
                                        description: The tag's name.
                                        type: string
                                        nullable: true
                                      weight:
                                        description: The relative weight of these endpoints; those that match no tag have
                                          the weight 1 together. Set it for all tags or for none. By default, the first tag
                                          gets 90% of the traffic, the next one 90% of the rest, and so on.
                                        type: integer
                                        nullable: true
                                    nullable: true
                                  nullable: true
                              nullable: true
                            crossZone:
                              description: The failover of traffic to other zones.
                              type: object
                              x-kubernetes-preserve-unknown-fields: true
                              properties:
                                failover:
                                  description: The failover rules, in order of priority. If there are any, a zone that no
                                    rule selects gets no traffic.
                                  type: array
                                  items:
                                    description: A rule that names the zones to use if the client's own zone has too few healthy
                                      endpoints.
                                    type: object
                                    x-kubernetes-preserve-unknown-fields: true
                                    properties:
                                      from:
                                        description: The client zones that the failover rule applies to. By default, all zones.
                                        type: object
                                        x-kubernetes-preserve-unknown-fields: true
                                        properties:
                                          zones:
                                            description: The names of the zones.
                                            type: array
                                            items:
                                              type: string
                                              nullable: true
                                            nullable: true
                                        nullable: true
                                      to:
                                        description: The zones to which traffic fails over.
                                        type: object
                                        x-kubernetes-preserve-unknown-fields: true
                                        properties:
                                          type:
                                            description: 'Whether the rule selects no zone (`None`), the listed zones (`Only`),
                                              all zones (`Any`), or all but the listed ones (`AnyExcept`). One of: Any, AnyExcept,
                                              None, Only.'
                                            type: string
                                            nullable: true
                                          zones:
                                            description: The names of the zones, for `Only` and `AnyExcept`.
                                            type: array
                                            items:
                                              type: string
                                              nullable: true
                                            nullable: true
                                        nullable: true
                                    nullable: true
                                  nullable: true
                                failoverThreshold:
                                  description: The level of health at which traffic starts to fail over.
                                  type: object
                                  x-kubernetes-preserve-unknown-fields: true
                                  properties:
                                    percentage:
                                      description: The percentage of healthy endpoints below which traffic fails over, as
                                        an integer or a decimal string. It must be above 0 and at most 100. Without `failoverThreshold`,
                                        it is 50.
                                      x-kubernetes-preserve-unknown-fields: true
                                      nullable: true
                                  nullable: true
                              nullable: true
                          nullable: true
                        loadBalancer:
                          description: The load-balancing algorithm.
                          type: object
                          x-kubernetes-preserve-unknown-fields: true
                          properties:
                            type:
                              description: 'The name of the algorithm. The field of the same name holds its optional settings.
                                One of: LeastRequest, Maglev, Random, RingHash, RoundRobin.'
                              type: string
                              nullable: true
                            roundRobin:
                              description: The algorithm that chooses the endpoints in turn. It has no settings.
                              type: object
                              x-kubernetes-preserve-unknown-fields: true
                              nullable: true
                            leastRequest:
                              description: The algorithm that compares a few random endpoints, and chooses the one with the
                                fewest active requests.
                              type: object
                              x-kubernetes-preserve-unknown-fields: true
                              properties:
                                choiceCount:
                                  description: The number of random endpoints to compare. By default, 2.
                                  type: integer
                                  nullable: true
                                activeRequestBias:
                                  description: How strongly active requests lower an endpoint's weight, if the endpoints have
                                    different weights. It is an integer or a decimal string; 0 ignores active requests. By
                                    default, 1.
                                  x-kubernetes-preserve-unknown-fields: true
                                  nullable: true
                              nullable: true
                            ringHash:
                              description: The algorithm that maps requests to endpoints by consistent hashing on a ring.
                              type: object
                              x-kubernetes-preserve-unknown-fields: true
                              properties:
                                hashFunction:
                                  description: 'The hash function that places the endpoints on the ring. By default, `XXHash`.
                                    One of: MurmurHash2, XXHash.'
                                  type: string
                                  nullable: true
                                minRingSize:
                                  description: The minimum number of entries in the ring. A larger ring spreads the load more
                                    evenly. By default, 1024.
                                  type: integer
                                  nullable: true
                                maxRingSize:
                                  description: The maximum number of entries in the ring. By default, about 8 million.
                                  type: integer
                                  nullable: true
                                hashPolicies:
                                  description: 'The inputs to the hash. Deprecated: use `hashPolicies` next to `loadBalancer`.'
                                  type: array
                                  items:
                                    description: An input to the hash by which `RingHash` and `Maglev` choose an endpoint.
                                    type: object
                                    x-kubernetes-preserve-unknown-fields: true
                                    properties:
                                      type:
                                        description: 'The type of input. The field of the same name holds its settings. `SourceIP`
                                          is an older name for `Connection`. One of: Connection, Cookie, FilterState, Header,
                                          QueryParameter, SourceIP.'
                                        type: string
                                        nullable: true
                                      terminal:
                                        description: Whether to skip the remaining hash policies if this one produces a hash.
                                          By default, false.
                                        type: boolean
                                        nullable: true
                                      header:
                                        description: The request header whose value is hashed.
                                        type: object
                                        x-kubernetes-preserve-unknown-fields: true
                                        properties:
                                          name:
                                            description: The name of the header or query parameter.
                                            type: string
                                            nullable: true
                                        nullable: true
                                      cookie:
                                        description: A cookie whose value is hashed.
                                        type: object
                                        x-kubernetes-preserve-unknown-fields: true
                                        properties:
                                          name:
                                            description: The cookie's name.
                                            type: string
                                            nullable: true
                                          ttl:
                                            description: The lifetime of the cookie that the proxy creates if a request has
                                              none. Without it, no cookie is created.
                                            type: string
                                            nullable: true
                                          path:
                                            description: The `Path` attribute of a cookie that the proxy creates.
                                            type: string
                                            nullable: true
                                        nullable: true
                                      connection:
                                        description: The properties of the client's connection that are hashed.
                                        type: object
                                        x-kubernetes-preserve-unknown-fields: true
                                        properties:
                                          sourceIP:
                                            description: Whether the source IP address is hashed. By default, true.
                                            type: boolean
                                            nullable: true
                                        nullable: true
                                      queryParameter:
                                        description: The query parameter whose value is hashed.
                                        type: object
                                        x-kubernetes-preserve-unknown-fields: true
                                        properties:
                                          name:
                                            description: The name of the header or query parameter.
                                            type: string
                                            nullable: true
                                        nullable: true
                                      filterState:
                                        description: An object in Envoy's filter state whose value is hashed.
                                        type: object
                                        x-kubernetes-preserve-unknown-fields: true
                                        properties:
                                          key:
                                            description: The key under which a filter has stored the object.
                                            type: string
                                            nullable: true
                                        nullable: true
                                    nullable: true
                                  nullable: true
                              nullable: true
                            random:
                              description: The algorithm that chooses an endpoint at random. It has no settings.
                              type: object
                              x-kubernetes-preserve-unknown-fields: true
                              nullable: true
                            maglev:
                              description: The algorithm that maps requests to endpoints by consistent hashing with a Maglev
                                lookup table.
                              type: object
                              x-kubernetes-preserve-unknown-fields: true
                              properties:
                                tableSize:
                                  description: The number of entries in the table, which must be prime. By default, 65537.
                                  type: integer
                                  nullable: true
                                hashPolicies:
                                  description: 'The inputs to the hash. Deprecated: use `hashPolicies` next to `loadBalancer`.'
                                  type: array
                                  items:
                                    description: An input to the hash by which `RingHash` and `Maglev` choose an endpoint.
                                    type: object
                                    x-kubernetes-preserve-unknown-fields: true
                                    properties:
                                      type:
                                        description: 'The type of input. The field of the same name holds its settings. `SourceIP`
                                          is an older name for `Connection`. One of: Connection, Cookie, FilterState, Header,
                                          QueryParameter, SourceIP.'
                                        type: string
                                        nullable: true
                                      terminal:
                                        description: Whether to skip the remaining hash policies if this one produces a hash.
                                          By default, false.
                                        type: boolean
                                        nullable: true
                                      header:
                                        description: The request header whose value is hashed.
                                        type: object
                                        x-kubernetes-preserve-unknown-fields: true
                                        properties:
                                          name:
                                            description: The name of the header or query parameter.
                                            type: string
                                            nullable: true
                                        nullable: true
                                      cookie:
                                        description: A cookie whose value is hashed.
                                        type: object
                                        x-kubernetes-preserve-unknown-fields: true
                                        properties:
                                          name:
                                            description: The cookie's name.
                                            type: string
                                            nullable: true
                                          ttl:
                                            description: The lifetime of the cookie that the proxy creates if a request has
                                              none. Without it, no cookie is created.
                                            type: string
                                            nullable: true
                                          path:
                                            description: The `Path` attribute of a cookie that the proxy creates.
                                            type: string
                                            nullable: true
                                        nullable: true
                                      connection:
                                        description: The properties of the client's connection that are hashed.
                                        type: object
                                        x-kubernetes-preserve-unknown-fields: true
                                        properties:
                                          sourceIP:
                                            description: Whether the source IP address is hashed. By default, true.
                                            type: boolean
                                            nullable: true
                                        nullable: true
                                      queryParameter:
                                        description: The query parameter whose value is hashed.
                                        type: object
                                        x-kubernetes-preserve-unknown-fields: true
                                        properties:
                                          name:
                                            description: The name of the header or query parameter.
                                            type: string
                                            nullable: true
                                        nullable: true
                                      filterState:
                                        description: An object in Envoy's filter state whose value is hashed.
                                        type: object
                                        x-kubernetes-preserve-unknown-fields: true
                                        properties:
                                          key:
                                            description: The key under which a filter has stored the object.
                                            type: string
                                            nullable: true
                                        nullable: true
                                    nullable: true
                                  nullable: true
                              nullable: true
                          nullable: true
                        hashPolicies:
                          type: array
                          items:
                            description: An input to the hash by which `RingHash` and `Maglev` choose an endpoint.
                            type: object
                            x-kubernetes-preserve-unknown-fields: true
                            properties:
                              type:
                                description: 'The type of input. The field of the same name holds its settings. `SourceIP`
                                  is an older name for `Connection`. One of: Connection, Cookie, FilterState, Header, QueryParameter,
                                  SourceIP.'
                                type: string
                                nullable: true
                              terminal:
                                description: Whether to skip the remaining hash policies if this one produces a hash. By default,
                                  false.
                                type: boolean
                                nullable: true
                              header:
                                description: The request header whose value is hashed.
                                type: object
                                x-kubernetes-preserve-unknown-fields: true
                                properties:
                                  name:
                                    description: The name of the header or query parameter.
                                    type: string
                                    nullable: true
                                nullable: true
                              cookie:
                                description: A cookie whose value is hashed.
                                type: object
                                x-kubernetes-preserve-unknown-fields: true
                                properties:
                                  name:
                                    description: The cookie's name.
                                    type: string
                                    nullable: true
                                  ttl:
                                    description: The lifetime of the cookie that the proxy creates if a request has none.
                                      Without it, no cookie is created.
                                    type: string
                                    nullable: true
                                  path:
                                    description: The `Path` attribute of a cookie that the proxy creates.
                                    type: string
                                    nullable: true
                                nullable: true
                              connection:
                                description: The properties of the client's connection that are hashed.
                                type: object
                                x-kubernetes-preserve-unknown-fields: true
                                properties:
                                  sourceIP:
                                    description: Whether the source IP address is hashed. By default, true.
                                    type: boolean
                                    nullable: true
                                nullable: true
                              queryParameter:
                                description: The query parameter whose value is hashed.
                                type: object
                                x-kubernetes-preserve-unknown-fields: true
                                properties:
                                  name:
                                    description: The name of the header or query parameter.
                                    type: string
                                    nullable: true
                                nullable: true
                              filterState:
                                description: An object in Envoy's filter state whose value is hashed.
                                type: object
                                x-kubernetes-preserve-unknown-fields: true
                                properties:
                                  key:
                                    description: The key under which a filter has stored the object.
                                    type: string
                                    nullable: true
                                nullable: true
                            nullable: true
                          nullable: true
                      nullable: true
                  nullable: true
                nullable: true
          status:
            description: What the control plane has observed. The condition Accepted says whether the resource is in effect.
            type: object
            x-kubernetes-preserve-unknown-fields: true
            default:
              observedGeneration: -1
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: meshmetrics.kuma.io
  annotations:
    helm.sh/resource-policy: keep
    argocd.argoproj.io/sync-options: Delete=false,Prune=false,ServerSideApply=true
    kustomize.toolkit.fluxcd.io/prune: disabled
spec:
  group: kuma.io
  names:
    kind: MeshMetric
    listKind: MeshMetricList
    plural: meshmetrics
    singular: meshmetric
    categories:
    - kuma
    shortNames:
    - mm
  scope: Namespaced
  versions:
  - name: v1alpha1
    served: true
    storage: true
    subresources:
      status: {}
    additionalPrinterColumns:
    - name: Mesh
      type: string
      jsonPath: .metadata.labels.kuma\.io/mesh
    - name: Role
      type: string
      jsonPath: .metadata.labels.kuma\.io/policy-role
    - name: TargetRef Kind
      type: string
      jsonPath: .spec.targetRef.kind
    - name: TargetRef Name
      type: string
      jsonPath: .spec.targetRef.name
      priority: 1
    - name: Accepted
      type: string
      jsonPath: .status.conditions[?(@.type=="Accepted")].status
    - name: Reason
      type: string
      jsonPath: .status.conditions[?(@.type=="Accepted")].reason
    - name: Message
      type: string
      jsonPath: .status.conditions[?(@.type=="Accepted")].message
      priority: 1
    - name: Age
      type: date
      jsonPath: .metadata.creationTimestamp
    schema:
      openAPIV3Schema:
        description: Which metrics proxies publish, of themselves and of the applications behind them.
        type: object
        x-kubernetes-preserve-unknown-fields: true
        properties:
          apiVersion:
            type: string
          kind:
            type: string
          metadata:
            type: object
          spec:
            description: The metrics of the selected proxies and their applications.
            type: object
            x-kubernetes-preserve-unknown-fields: true
            properties:
              targetRef:
                description: The proxies that the policy configures. By default, all proxies of the mesh.
                type: object
                x-kubernetes-preserve-unknown-fields: true
                properties:
                  kind:
                    description: 'The kind of the target. `Mesh` selects everything. Each policy supports only some of the
                      kinds. One of: Dataplane, Mesh, MeshExternalService, MeshGateway, MeshHTTPRoute, MeshMultiZoneService,
                      MeshService, MeshServiceSubset, MeshSubset.'
                    type: string
                    nullable: true
                  name:
                    description: The name of the resource or service to select.
                    type: string
                    nullable: true
                  tags:
                    description: The tags that an inbound or gateway listener must have. Only for `MeshSubset`, `MeshServiceSubset`
                      and `MeshGateway`.
                    type: object
                    additionalProperties:
                      type: string
                      nullable: true
                    nullable: true
                  mesh:
                    description: Must not be set. The target is always in the policy's own mesh.
                    type: string
                    nullable: true
                  proxyTypes:
                    description: The proxy types to select, `Sidecar` or `Gateway`; by default, both. Only for `Mesh` and
                      `MeshSubset`.
                    type: array
                    items:
                      type: string
                      nullable: true
                    nullable: true
                  namespace:
                    description: The Kubernetes namespace of the resource in `name`.
                    type: string
                    nullable: true
                  labels:
                    description: Selects all resources that have these labels. It cannot be combined with `name` or `namespace`.
                    type: object
                    additionalProperties:
                      type: string
                      nullable: true
                    nullable: true
                  sectionName:
                    description: Selects a single service port or Dataplane inbound by its name, or by its number if it has
                      no name.
                    type: string
                    nullable: true
                nullable: true
              default:
                description: The metrics to publish, and their destinations.
                type: object
                x-kubernetes-preserve-unknown-fields: true
                properties:
                  sidecar:
                    description: The settings for Envoy's own metrics.
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                    properties:
                      profiles:
                        description: The selection of Envoy metrics to publish.
                        type: object
                        x-kubernetes-preserve-unknown-fields: true
                        properties:
                          appendProfiles:
                            description: The predefined sets to start from. The largest one applies; by default, `Basic`.
                            type: array
                            items:
                              description: A predefined set of Envoy metrics.
                              type: object
                              x-kubernetes-preserve-unknown-fields: true
                              properties:
                                name:
                                  description: 'The name of the set: `All` metrics, a `Basic` selection, or `None`. One of:
                                    All, Basic, None.'
                                  type: string
                                  nullable: true
                              nullable: true
                            nullable: true
                          exclude:
                            description: The metrics to remove from the set.
                            type: array
                            items:
                              description: A selector of metrics by name.
                              type: object
                              x-kubernetes-preserve-unknown-fields: true
                              properties:
                                type:
                                  description: 'How a metric''s name is compared with `match`. One of: Contains, Exact, Prefix,
                                    Regex.'
                                  type: string
                                  nullable: true
                                match:
                                  description: The prefix, regular expression, exact name or substring to look for.
                                  type: string
                                  nullable: true
                              nullable: true
                            nullable: true
                          include:
                            description: The metrics to publish in any case, even if they are not in the set or are excluded.
                            type: array
                            items:
                              description: A selector of metrics by name.
                              type: object
                              x-kubernetes-preserve-unknown-fields: true
                              properties:
                                type:
                                  description: 'How a metric''s name is compared with `match`. One of: Contains, Exact, Prefix,
                                    Regex.'
                                  type: string
                                  nullable: true
                                match:
                                  description: The prefix, regular expression, exact name or substring to look for.
                                  type: string
                                  nullable: true
                              nullable: true
                            nullable: true
                        nullable: true
                      includeUnused:
                        description: Whether to also publish the metrics that Envoy has never updated. By default, false.
                        type: boolean
                        nullable: true
                    nullable: true
                  applications:
                    type: array
                    items:
                      description: An application endpoint whose Prometheus metrics the proxy scrapes and publishes with its
                        own.
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                      properties:
                        name:
                          description: A name that identifies the application.
                          type: string
                          nullable: true
                        path:
                          description: 'The HTTP path of the application''s metrics. Default: ''/metrics''.'
                          type: string
                          nullable: true
                        address:
                          description: The address on which the application serves its metrics. By default, the proxy's address.
                          type: string
                          nullable: true
                        port:
                          description: The port on which the application serves its metrics.
                          type: integer
                          nullable: true
                      nullable: true
                    nullable: true
                  backends:
                    type: array
                    items:
                      description: A destination for metrics.
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                      properties:
                        type:
                          description: 'The type of destination. The field of the same name holds its settings. One of: OpenTelemetry,
                            Prometheus.'
                          type: string
                          nullable: true
                        prometheus:
                          description: An endpoint on each proxy that Prometheus scrapes.
                          type: object
                          x-kubernetes-preserve-unknown-fields: true
                          properties:
                            clientId:
                              description: The client ID of the only Prometheus that discovers this endpoint. Without it,
                                every Prometheus whose ID no MeshMetric names does.
                              type: string
                              nullable: true
                            port:
                              description: 'The port on which the proxy serves the metrics. Default: 5670.'
                              type: integer
                              nullable: true
                            path:
                              description: 'The HTTP path at which the proxy serves the metrics. Default: ''/metrics''.'
                              type: string
                              nullable: true
                            tls:
                              description: The TLS settings of the metrics endpoint.
                              type: object
                              x-kubernetes-preserve-unknown-fields: true
                              properties:
                                mode:
                                  description: 'Whether the endpoint uses plain HTTP (`Disabled`), a certificate given to
                                    the proxy''s runner (`ProvidedTLS`), or the mesh''s mTLS (`ActiveMTLSBackend`). The last
                                    needs a mesh with `compatibility` 3.0, and otherwise results in plain HTTP. One of: ActiveMTLSBackend,
                                    Disabled, ProvidedTLS. Default: ''Disabled''.'
                                  type: string
                                  nullable: true
                              nullable: true
                          nullable: true
                        openTelemetry:
                          description: An OpenTelemetry collector to which the proxy pushes metrics. Set either `endpoint`
                            or `backendRef`.
                          type: object
                          x-kubernetes-preserve-unknown-fields: true
                          properties:
                            endpoint:
                              description: 'The collector''s OTLP/gRPC address, as `host:port`. Deprecated: use `backendRef`.
                                Default: ''''.'
                              type: string
                              nullable: true
                            backendRef:
                              description: A reference to a MeshOpenTelemetryBackend in the same mesh.
                              type: object
                              x-kubernetes-preserve-unknown-fields: true
                              properties:
                                kind:
                                  description: 'The kind of the referenced resource. One of: MeshOpenTelemetryBackend.'
                                  type: string
                                  nullable: true
                                labels:
                                  description: The labels that the resource must have. If several resources match, the first
                                    by name is used.
                                  type: object
                                  additionalProperties:
                                    type: string
                                    nullable: true
                                  nullable: true
                              nullable: true
                            refreshInterval:
                              description: The time between two pushes. By default, 1m.
                              type: string
                              nullable: true
                          nullable: true
                      nullable: true
                    nullable: true
                nullable: true
          status:
            description: What the control plane has observed. The condition Accepted says whether the resource is in effect.
            type: object
            x-kubernetes-preserve-unknown-fields: true
            properties:
              conditions:
                type: array
                items:
                  description: A condition that reports whether the policy's references to MeshOpenTelemetryBackends resolve.
                  type: object
                  x-kubernetes-preserve-unknown-fields: true
                  properties:
                    type:
                      description: The name of the condition, `BackendRefsResolved`.
                      x-kubernetes-preserve-unknown-fields: true
                    status:
                      description: 'Whether all references resolve. One of: False, True, Unknown.'
                      x-kubernetes-preserve-unknown-fields: true
                    reason:
                      description: A machine-readable word that explains the status, such as `UnresolvedBackendRefs`.
                      x-kubernetes-preserve-unknown-fields: true
                    message:
                      description: A human-readable explanation of the status.
                      x-kubernetes-preserve-unknown-fields: true
            default:
              observedGeneration: -1
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: meshmultizoneservices.kuma.io
  annotations:
    helm.sh/resource-policy: keep
    argocd.argoproj.io/sync-options: Delete=false,Prune=false,ServerSideApply=true
    kustomize.toolkit.fluxcd.io/prune: disabled
spec:
  group: kuma.io
  names:
    kind: MeshMultiZoneService
    listKind: MeshMultiZoneServiceList
    plural: meshmultizoneservices
    singular: meshmultizoneservice
    categories:
    - kuma
    shortNames:
    - mzsvc
  scope: Namespaced
  versions:
  - name: v1alpha1
    served: true
    storage: true
    subresources:
      status: {}
    additionalPrinterColumns:
    - name: Mesh
      type: string
      jsonPath: .metadata.labels.kuma\.io/mesh
    - name: Hostname
      type: string
      jsonPath: .status.addresses[0].hostname
    - name: Accepted
      type: string
      jsonPath: .status.conditions[?(@.type=="Accepted")].status
    - name: Reason
      type: string
      jsonPath: .status.conditions[?(@.type=="Accepted")].reason
    - name: Message
      type: string
      jsonPath: .status.conditions[?(@.type=="Accepted")].message
      priority: 1
    - name: Age
      type: date
      jsonPath: .metadata.creationTimestamp
    schema:
      openAPIV3Schema:
        type: object
        x-kubernetes-preserve-unknown-fields: true
        properties:
          apiVersion:
            type: string
          kind:
            type: string
          metadata:
            type: object
          spec:
            description: A service that combines MeshServices from any number of zones into one destination.
            type: object
            x-kubernetes-preserve-unknown-fields: true
            properties:
              selector:
                description: The MeshServices that make up the multi-zone service.
                type: object
                x-kubernetes-preserve-unknown-fields: true
                properties:
                  meshService:
                    description: Selects MeshServices of any zone by their labels. At least one label is required.
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                    properties:
                      matchLabels:
                        description: The labels that a resource must all have, with these values.
                        type: object
                        additionalProperties:
                          type: string
                          nullable: true
                        nullable: true
                    nullable: true
                nullable: true
              ports:
                type: array
                items:
                  description: A port of the multi-zone service.
                  type: object
                  x-kubernetes-preserve-unknown-fields: true
                  properties:
                    name:
                      description: The name by which a policy's `sectionName` refers to the port.
                      type: string
                      nullable: true
                    port:
                      description: The port number that clients call.
                      type: integer
                      nullable: true
                    appProtocol:
                      description: 'The application protocol: `tcp`, `http`, `http2`, `grpc` or `kafka`. Default: ''tcp''.'
                      type: string
                      nullable: true
                  nullable: true
                nullable: true
          status:
            description: What the control plane has observed. The condition Accepted says whether the resource is in effect.
            type: object
            x-kubernetes-preserve-unknown-fields: true
            properties:
              addresses:
                type: array
                items:
                  description: A hostname under which applications can call the service.
                  type: object
                  x-kubernetes-preserve-unknown-fields: true
                  properties:
                    hostname:
                      description: The DNS name.
                      x-kubernetes-preserve-unknown-fields: true
                    origin:
                      description: The source of the name, such as `HostnameGenerator`.
                      x-kubernetes-preserve-unknown-fields: true
                    hostnameGeneratorRef:
                      description: The HostnameGenerator that produced the name.
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                      properties:
                        coreName:
                          description: The name of the HostnameGenerator.
                          x-kubernetes-preserve-unknown-fields: true
              vips:
                type: array
                items:
                  description: A virtual IP address of the service, which applications call through transparent proxying.
                  type: object
                  x-kubernetes-preserve-unknown-fields: true
                  properties:
                    ip:
                      description: The IP address.
                      x-kubernetes-preserve-unknown-fields: true
              meshServices:
                type: array
                items:
                  description: A MeshService that the selector matches.
                  type: object
                  x-kubernetes-preserve-unknown-fields: true
                  properties:
                    name:
                      description: The name of the MeshService in its own zone.
                      x-kubernetes-preserve-unknown-fields: true
                    namespace:
                      description: Its Kubernetes namespace; empty outside Kubernetes.
                      x-kubernetes-preserve-unknown-fields: true
                    zone:
                      description: The zone in which it runs.
                      x-kubernetes-preserve-unknown-fields: true
                    mesh:
                      description: The mesh to which it belongs.
                      x-kubernetes-preserve-unknown-fields: true
              hostnameGenerators:
                type: array
                items:
                  description: The outcome of a HostnameGenerator that selects the service.
                  type: object
                  x-kubernetes-preserve-unknown-fields: true
                  properties:
                    hostnameGeneratorRef:
                      description: A reference to a HostnameGenerator.
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                      properties:
                        coreName:
                          description: The name of the HostnameGenerator.
                          x-kubernetes-preserve-unknown-fields: true
                    conditions:
                      description: The condition `Generated`, which is false if the template fails or another service has
                        the hostname.
                      type: array
                      items:
                        description: An observation about the resource, in the form of a Kubernetes condition.
                        type: object
                        x-kubernetes-preserve-unknown-fields: true
                        properties:
                          type:
                            description: The aspect that the condition reports on.
                            x-kubernetes-preserve-unknown-fields: true
                          status:
                            description: 'Whether the condition holds. One of: False, True, Unknown.'
                            x-kubernetes-preserve-unknown-fields: true
                          reason:
                            description: A machine-readable word that explains the status.
                            x-kubernetes-preserve-unknown-fields: true
                          message:
                            description: A human-readable explanation of the status.
                            x-kubernetes-preserve-unknown-fields: true
              conditions:
                type: array
                items:
                  description: An observation about the resource, in the form of a Kubernetes condition.
                  type: object
                  x-kubernetes-preserve-unknown-fields: true
                  properties:
                    type:
                      description: The aspect that the condition reports on.
                      x-kubernetes-preserve-unknown-fields: true
                    status:
                      description: 'Whether the condition holds. One of: False, True, Unknown.'
                      x-kubernetes-preserve-unknown-fields: true
                    reason:
                      description: A machine-readable word that explains the status.
                      x-kubernetes-preserve-unknown-fields: true
                    message:
                      description: A human-readable explanation of the status.
                      x-kubernetes-preserve-unknown-fields: true
            default:
              observedGeneration: -1
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: meshopas.kuma.io
  annotations:
    helm.sh/resource-policy: keep
    argocd.argoproj.io/sync-options: Delete=false,Prune=false,ServerSideApply=true
    kustomize.toolkit.fluxcd.io/prune: disabled
spec:
  group: kuma.io
  names:
    kind: MeshOPA
    listKind: MeshOPAList
    plural: meshopas
    singular: meshopa
    categories:
    - kuma
    shortNames:
    - mopa
  scope: Namespaced
  versions:
  - name: v1alpha1
    served: true
    storage: true
    subresources:
      status: {}
    additionalPrinterColumns:
    - name: Mesh
      type: string
      jsonPath: .metadata.labels.kuma\.io/mesh
    - name: Role
      type: string
      jsonPath: .metadata.labels.kuma\.io/policy-role
    - name: TargetRef Kind
      type: string
      jsonPath: .spec.targetRef.kind
    - name: TargetRef Name
      type: string
      jsonPath: .spec.targetRef.name
      priority: 1
    - name: Accepted
      type: string
      jsonPath: .status.conditions[?(@.type=="Accepted")].status
    - name: Reason
      type: string
      jsonPath: .status.conditions[?(@.type=="Accepted")].reason
    - name: Message
      type: string
      jsonPath: .status.conditions[?(@.type=="Accepted")].message
      priority: 1
    - name: Age
      type: date
      jsonPath: .metadata.creationTimestamp
    schema:
      openAPIV3Schema:
        description: Lets Open Policy Agent decide about the HTTP requests that proxies receive.
        type: object
        x-kubernetes-preserve-unknown-fields: true
        properties:
          apiVersion:
            type: string
          kind:
            type: string
          metadata:
            type: object
          spec:
            description: The authorization by Open Policy Agent of the HTTP requests that the selected proxies receive.
            type: object
            x-kubernetes-preserve-unknown-fields: true
            properties:
              targetRef:
                description: The proxies that the policy configures. By default, all proxies of the mesh.
                type: object
                x-kubernetes-preserve-unknown-fields: true
                properties:
                  kind:
                    description: 'The kind of the target. `Mesh` selects everything. Each policy supports only some of the
                      kinds. One of: Dataplane, Mesh, MeshExternalService, MeshGateway, MeshHTTPRoute, MeshMultiZoneService,
                      MeshService, MeshServiceSubset, MeshSubset.'
                    type: string
                    nullable: true
                  name:
                    description: The name of the resource or service to select.
                    type: string
                    nullable: true
                  tags:
                    description: The tags that an inbound or gateway listener must have. Only for `MeshSubset`, `MeshServiceSubset`
                      and `MeshGateway`.
                    type: object
                    additionalProperties:
                      type: string
                      nullable: true
                    nullable: true
                  mesh:
                    description: Must not be set. The target is always in the policy's own mesh.
                    type: string
                    nullable: true
                  proxyTypes:
                    description: The proxy types to select, `Sidecar` or `Gateway`; by default, both. Only for `Mesh` and
                      `MeshSubset`.
                    type: array
                    items:
                      type: string
                      nullable: true
                    nullable: true
                  namespace:
                    description: The Kubernetes namespace of the resource in `name`.
                    type: string
                    nullable: true
                  labels:
                    description: Selects all resources that have these labels. It cannot be combined with `name` or `namespace`.
                    type: object
                    additionalProperties:
                      type: string
                      nullable: true
                    nullable: true
                  sectionName:
                    description: Selects a single service port or Dataplane inbound by its name, or by its number if it has
                      no name.
                    type: string
                    nullable: true
                nullable: true
              default:
                description: The Rego modules that authorize requests, and the settings of OPA.
                type: object
                x-kubernetes-preserve-unknown-fields: true
                properties:
                  appendPolicies:
                    description: The Rego modules, which are combined with those of all other MeshOPAs that select the proxy.
                      A request is allowed if, in each package, `allow` is true and `deny` does not hold.
                    type: array
                    items:
                      description: A Rego module, in the syntax of OPA 0.x or 1.x.
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                      properties:
                        rego:
                          description: The module's source code.
                          type: object
                          x-kubernetes-preserve-unknown-fields: true
                          properties:
                            inlineString:
                              description: The text itself.
                              type: string
                              nullable: true
                            inline:
                              description: The text itself, base64-encoded.
                              type: string
                              nullable: true
                            secret:
                              description: The name of a Secret in the same mesh that holds the text.
                              type: string
                              nullable: true
                            type:
                              description: 'Selects `insecureInline` or `secretRef` as the source, in the form of Kong Mesh
                                3.0. One of: InsecureInline, Secret.'
                              type: string
                              nullable: true
                            insecureInline:
                              description: Text that is stored in the policy itself.
                              type: object
                              x-kubernetes-preserve-unknown-fields: true
                              properties:
                                value:
                                  description: The text, without any encoding.
                                  type: string
                                  nullable: true
                              nullable: true
                            secretRef:
                              description: A reference to a Secret in the same mesh.
                              type: object
                              x-kubernetes-preserve-unknown-fields: true
                              properties:
                                kind:
                                  description: 'The kind of the referenced resource. One of: Secret.'
                                  type: string
                                  nullable: true
                                name:
                                  description: The name of the Secret.
                                  type: string
                                  nullable: true
                              nullable: true
                          nullable: true
                        ignoreDecision:
                          description: Whether the module is only a library, whose `allow` and `deny` rules do not take part
                            in the decision. By default, false.
                          type: boolean
                          nullable: true
                      nullable: true
                    nullable: true
                  agentConfig:
                    description: OPA's own configuration in YAML, such as for decision logs and bundles. Only that of the
                      most specific policy applies.
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                    properties:
                      inlineString:
                        description: The text itself.
                        type: string
                        nullable: true
                      inline:
                        description: The text itself, base64-encoded.
                        type: string
                        nullable: true
                      secret:
                        description: The name of a Secret in the same mesh that holds the text.
                        type: string
                        nullable: true
                      type:
                        description: 'Selects `insecureInline` or `secretRef` as the source, in the form of Kong Mesh 3.0.
                          One of: InsecureInline, Secret.'
                        type: string
                        nullable: true
                      insecureInline:
                        description: Text that is stored in the policy itself.
                        type: object
                        x-kubernetes-preserve-unknown-fields: true
                        properties:
                          value:
                            description: The text, without any encoding.
                            type: string
                            nullable: true
                        nullable: true
                      secretRef:
                        description: A reference to a Secret in the same mesh.
                        type: object
                        x-kubernetes-preserve-unknown-fields: true
                        properties:
                          kind:
                            description: 'The kind of the referenced resource. One of: Secret.'
                            type: string
                            nullable: true
                          name:
                            description: The name of the Secret.
                            type: string
                            nullable: true
                        nullable: true
                    nullable: true
                  authConfig:
                    description: The settings for the proxy's authorization requests to OPA.
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                    properties:
                      onAgentFailure:
                        description: 'Whether a request is allowed or denied if OPA is absent, times out or fails. By default,
                          `Deny`. One of: Allow, Deny.'
                        type: string
                        nullable: true
                      statusOnError:
                        description: The HTTP status of a request that is denied because OPA failed. By default, 403.
                        type: integer
                        nullable: true
                      timeout:
                        description: The timeout of one decision, from 1ms to 1m. By default, 1s.
                        type: string
                        nullable: true
                      requestBody:
                        description: The part of the request body that is sent to OPA.
                        type: object
                        x-kubernetes-preserve-unknown-fields: true
                        properties:
                          maxSize:
                            description: The maximum number of bytes to send. A longer body is truncated. The default, 0,
                              sends no body.
                            type: integer
                            nullable: true
                          sendRawBody:
                            description: Whether OPA gets the body base64-encoded in `rawBody`, instead of as text in `body`.
                              By default, false.
                            type: boolean
                            nullable: true
                        nullable: true
                    nullable: true
                nullable: true
          status:
            description: What the control plane has observed. The condition Accepted says whether the resource is in effect.
            type: object
            x-kubernetes-preserve-unknown-fields: true
            default:
              observedGeneration: -1
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: meshopentelemetrybackends.kuma.io
  annotations:
    helm.sh/resource-policy: keep
    argocd.argoproj.io/sync-options: Delete=false,Prune=false,ServerSideApply=true
    kustomize.toolkit.fluxcd.io/prune: disabled
spec:
  group: kuma.io
  names:
    kind: MeshOpenTelemetryBackend
    listKind: MeshOpenTelemetryBackendList
    plural: meshopentelemetrybackends
    singular: meshopentelemetrybackend
    categories:
    - kuma
    shortNames:
    - motb
  scope: Namespaced
  versions:
  - name: v1alpha1
    served: true
    storage: true
    subresources:
      status: {}
    additionalPrinterColumns:
    - name: Mesh
      type: string
      jsonPath: .metadata.labels.kuma\.io/mesh
    - name: Accepted
      type: string
      jsonPath: .status.conditions[?(@.type=="Accepted")].status
    - name: Reason
      type: string
      jsonPath: .status.conditions[?(@.type=="Accepted")].reason
    - name: Message
      type: string
      jsonPath: .status.conditions[?(@.type=="Accepted")].message
      priority: 1
    - name: Age
      type: date
      jsonPath: .metadata.creationTimestamp
    schema:
      openAPIV3Schema:
        type: object
        x-kubernetes-preserve-unknown-fields: true
        properties:
          apiVersion:
            type: string
          kind:
            type: string
          metadata:
            type: object
          spec:
            description: An OpenTelemetry collector that MeshAccessLog, MeshMetric and MeshTrace policies can refer to by
              its labels.
            type: object
            x-kubernetes-preserve-unknown-fields: true
            properties:
              endpoint:
                description: The address of the collector.
                type: object
                x-kubernetes-preserve-unknown-fields: true
                properties:
                  address:
                    description: The collector's IP address or DNS name.
                    type: string
                    nullable: true
                  port:
                    description: The collector's OTLP port. By default, 4317.
                    type: integer
                    nullable: true
                  path:
                    description: The prefix of the OTLP request paths, beginning with `/`. Only for the protocol `http`.
                    type: string
                    nullable: true
                nullable: true
              protocol:
                description: 'The OTLP transport. By default, `grpc`. One of: grpc, http.'
                type: string
                nullable: true
              env:
                description: The use of the `OTEL_EXPORTER_OTLP_*` environment variables on a proxy's host. It only applies
                  to gRPC.
                type: object
                x-kubernetes-preserve-unknown-fields: true
                properties:
                  mode:
                    description: 'Whether the variables are ignored (`Disabled`), used if they are set (`Optional`), or `Required`.
                      One of: Disabled, Optional, Required. Default: ''Optional''.'
                    type: string
                    nullable: true
                  precedence:
                    description: 'Whether this resource (`ExplicitFirst`) or the variables (`EnvFirst`) win if both have a
                      value. One of: EnvFirst, ExplicitFirst. Default: ''EnvFirst''.'
                    type: string
                    nullable: true
                  allowSignalOverrides:
                    description: Whether the variables for a single signal (traces, logs or metrics) are used too. By default,
                      true.
                    type: boolean
                    nullable: true
                nullable: true
          status:
            description: What the control plane has observed. The condition Accepted says whether the resource is in effect.
            type: object
            x-kubernetes-preserve-unknown-fields: true
            properties:
              conditions:
                type: array
                items:
                  description: An observation about the resource, in the form of a Kubernetes condition.
                  type: object
                  x-kubernetes-preserve-unknown-fields: true
                  properties:
                    type:
                      description: The aspect that the condition reports on.
                      x-kubernetes-preserve-unknown-fields: true
                    status:
                      description: 'Whether the condition holds. One of: False, True, Unknown.'
                      x-kubernetes-preserve-unknown-fields: true
                    reason:
                      description: A machine-readable word that explains the status.
                      x-kubernetes-preserve-unknown-fields: true
                    message:
                      description: A human-readable explanation of the status.
                      x-kubernetes-preserve-unknown-fields: true
            default:
              observedGeneration: -1
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: meshpassthroughs.kuma.io
  annotations:
    helm.sh/resource-policy: keep
    argocd.argoproj.io/sync-options: Delete=false,Prune=false,ServerSideApply=true
    kustomize.toolkit.fluxcd.io/prune: disabled
spec:
  group: kuma.io
  names:
    kind: MeshPassthrough
    listKind: MeshPassthroughList
    plural: meshpassthroughs
    singular: meshpassthrough
    categories:
    - kuma
    shortNames:
    - mp
  scope: Namespaced
  versions:
  - name: v1alpha1
    served: true
    storage: true
    subresources:
      status: {}
    additionalPrinterColumns:
    - name: Mesh
      type: string
      jsonPath: .metadata.labels.kuma\.io/mesh
    - name: Role
      type: string
      jsonPath: .metadata.labels.kuma\.io/policy-role
    - name: TargetRef Kind
      type: string
      jsonPath: .spec.targetRef.kind
    - name: TargetRef Name
      type: string
      jsonPath: .spec.targetRef.name
      priority: 1
    - name: Accepted
      type: string
      jsonPath: .status.conditions[?(@.type=="Accepted")].status
    - name: Reason
      type: string
      jsonPath: .status.conditions[?(@.type=="Accepted")].reason
    - name: Message
      type: string
      jsonPath: .status.conditions[?(@.type=="Accepted")].message
      priority: 1
    - name: Age
      type: date
      jsonPath: .metadata.creationTimestamp
    schema:
      openAPIV3Schema:
        description: Which traffic to destinations outside the mesh a proxy allows.
        type: object
        x-kubernetes-preserve-unknown-fields: true
        properties:
          apiVersion:
            type: string
          kind:
            type: string
          metadata:
            type: object
          spec:
            description: The destinations outside the mesh that the selected proxies may reach through transparent proxying.
            type: object
            x-kubernetes-preserve-unknown-fields: true
            properties:
              targetRef:
                description: The proxies that the policy configures. By default, all proxies of the mesh.
                type: object
                x-kubernetes-preserve-unknown-fields: true
                properties:
                  kind:
                    description: 'The kind of the target. `Mesh` selects everything. Each policy supports only some of the
                      kinds. One of: Dataplane, Mesh, MeshExternalService, MeshGateway, MeshHTTPRoute, MeshMultiZoneService,
                      MeshService, MeshServiceSubset, MeshSubset.'
                    type: string
                    nullable: true
                  name:
                    description: The name of the resource or service to select.
                    type: string
                    nullable: true
                  tags:
                    description: The tags that an inbound or gateway listener must have. Only for `MeshSubset`, `MeshServiceSubset`
                      and `MeshGateway`.
                    type: object
                    additionalProperties:
                      type: string
                      nullable: true
                    nullable: true
                  mesh:
                    description: Must not be set. The target is always in the policy's own mesh.
                    type: string
                    nullable: true
                  proxyTypes:
                    description: The proxy types to select, `Sidecar` or `Gateway`; by default, both. Only for `Mesh` and
                      `MeshSubset`.
                    type: array
                    items:
                      type: string
                      nullable: true
                    nullable: true
                  namespace:
                    description: The Kubernetes namespace of the resource in `name`.
                    type: string
                    nullable: true
                  labels:
                    description: Selects all resources that have these labels. It cannot be combined with `name` or `namespace`.
                    type: object
                    additionalProperties:
                      type: string
                      nullable: true
                    nullable: true
                  sectionName:
                    description: Selects a single service port or Dataplane inbound by its name, or by its number if it has
                      no name.
                    type: string
                    nullable: true
                nullable: true
              default:
                description: The traffic that may leave the mesh for destinations that it does not know.
                type: object
                x-kubernetes-preserve-unknown-fields: true
                properties:
                  passthroughMode:
                    description: 'Whether `All` such traffic is allowed, only the destinations in `appendMatch` (`Matched`,
                      the default), or `None`. One of: All, Matched, None.'
                    type: string
                    nullable: true
                  appendMatch:
                    description: The allowed destinations for the mode `Matched`. The lists of all MeshPassthroughs that select
                      a proxy are concatenated.
                    type: array
                    items:
                      description: An allowed destination outside the mesh.
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                      properties:
                        type:
                          description: 'Whether `value` is a domain name, an IP address or a CIDR range. One of: CIDR, Domain,
                            IP.'
                          type: string
                          nullable: true
                        value:
                          description: The domain name, IP address or CIDR range. A domain may begin with the wildcard `*.`.
                            The proxy resolves the name that a client sends, and connects there, whichever address the client
                            has dialed.
                          type: string
                          nullable: true
                        port:
                          description: The destination port. By default, all ports. It is required for `mysql`, for a wildcard
                            domain with an HTTP protocol, and for every domain in a mesh with `compatibility` 3.0.
                          type: integer
                          nullable: true
                        protocol:
                          description: 'The protocol that the application speaks. A domain cannot have `tcp` or `mysql`. One
                            of: grpc, http, http2, mysql, tcp, tls. Default: ''tcp''.'
                          type: string
                          nullable: true
                      nullable: true
                    nullable: true
                nullable: true
          status:
            description: What the control plane has observed. The condition Accepted says whether the resource is in effect.
            type: object
            x-kubernetes-preserve-unknown-fields: true
            default:
              observedGeneration: -1
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: meshproxypatches.kuma.io
  annotations:
    helm.sh/resource-policy: keep
    argocd.argoproj.io/sync-options: Delete=false,Prune=false,ServerSideApply=true
    kustomize.toolkit.fluxcd.io/prune: disabled
spec:
  group: kuma.io
  names:
    kind: MeshProxyPatch
    listKind: MeshProxyPatchList
    plural: meshproxypatches
    singular: meshproxypatch
    categories:
    - kuma
    shortNames:
    - mpp
  scope: Namespaced
  versions:
  - name: v1alpha1
    served: true
    storage: true
    subresources:
      status: {}
    additionalPrinterColumns:
    - name: Mesh
      type: string
      jsonPath: .metadata.labels.kuma\.io/mesh
    - name: Role
      type: string
      jsonPath: .metadata.labels.kuma\.io/policy-role
    - name: TargetRef Kind
      type: string
      jsonPath: .spec.targetRef.kind
    - name: TargetRef Name
      type: string
      jsonPath: .spec.targetRef.name
      priority: 1
    - name: Accepted
      type: string
      jsonPath: .status.conditions[?(@.type=="Accepted")].status
    - name: Reason
      type: string
      jsonPath: .status.conditions[?(@.type=="Accepted")].reason
    - name: Message
      type: string
      jsonPath: .status.conditions[?(@.type=="Accepted")].message
      priority: 1
    - name: Age
      type: date
      jsonPath: .metadata.creationTimestamp
    schema:
      openAPIV3Schema:
        description: Changes of the generated Envoy configuration, applied after all policies.
        type: object
        x-kubernetes-preserve-unknown-fields: true
        properties:
          apiVersion:
            type: string
          kind:
            type: string
          metadata:
            type: object
          spec:
            description: Direct changes to the Envoy configuration of the selected proxies.
            type: object
            x-kubernetes-preserve-unknown-fields: true
            properties:
              targetRef:
                description: The proxies that the policy configures. By default, all proxies of the mesh.
                type: object
                x-kubernetes-preserve-unknown-fields: true
                properties:
                  kind:
                    description: 'The kind of the target. `Mesh` selects everything. Each policy supports only some of the
                      kinds. One of: Dataplane, Mesh, MeshExternalService, MeshGateway, MeshHTTPRoute, MeshMultiZoneService,
                      MeshService, MeshServiceSubset, MeshSubset.'
                    type: string
                    nullable: true
                  name:
                    description: The name of the resource or service to select.
                    type: string
                    nullable: true
                  tags:
                    description: The tags that an inbound or gateway listener must have. Only for `MeshSubset`, `MeshServiceSubset`
                      and `MeshGateway`.
                    type: object
                    additionalProperties:
                      type: string
                      nullable: true
                    nullable: true
                  mesh:
                    description: Must not be set. The target is always in the policy's own mesh.
                    type: string
                    nullable: true
                  proxyTypes:
                    description: The proxy types to select, `Sidecar` or `Gateway`; by default, both. Only for `Mesh` and
                      `MeshSubset`.
                    type: array
                    items:
                      type: string
                      nullable: true
                    nullable: true
                  namespace:
                    description: The Kubernetes namespace of the resource in `name`.
                    type: string
                    nullable: true
                  labels:
                    description: Selects all resources that have these labels. It cannot be combined with `name` or `namespace`.
                    type: object
                    additionalProperties:
                      type: string
                      nullable: true
                    nullable: true
                  sectionName:
                    description: Selects a single service port or Dataplane inbound by its name, or by its number if it has
                      no name.
                    type: string
                    nullable: true
                nullable: true
              default:
                description: The changes to a proxy's Envoy configuration.
                type: object
                x-kubernetes-preserve-unknown-fields: true
                properties:
                  appendModifications:
                    description: The changes, in the order in which they are applied. The lists of all MeshProxyPatches that
                      select a proxy are concatenated.
                    type: array
                    items:
                      description: A change to one type of Envoy resource. Set exactly one of the fields.
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                      properties:
                        cluster:
                          description: A modification that adds, removes or patches Envoy clusters.
                          type: object
                          x-kubernetes-preserve-unknown-fields: true
                          properties:
                            match:
                              description: The clusters to remove or patch. By default, all. It must be absent for `Add`.
                              type: object
                              x-kubernetes-preserve-unknown-fields: true
                              properties:
                                origin:
                                  description: The purpose for which the cluster was generated, such as `inbound` or `outbound`.
                                  type: string
                                  nullable: true
                                name:
                                  description: The cluster's name in Envoy.
                                  type: string
                                  nullable: true
                              nullable: true
                            operation:
                              description: 'The change to make. `Patch` requires either `value` or `jsonPatches`. One of:
                                Add, Patch, Remove.'
                              type: string
                              nullable: true
                            value:
                              description: An Envoy Cluster in YAML, to add or to merge into the matching clusters.
                              type: string
                              nullable: true
                            jsonPatches:
                              description: JSON Patch operations to apply to each matching cluster.
                              type: array
                              items:
                                description: A JSON Patch operation (RFC 6902).
                                type: object
                                x-kubernetes-preserve-unknown-fields: true
                                properties:
                                  op:
                                    description: 'The operation to perform. `test` is not supported. One of: add, copy, move,
                                      remove, replace.'
                                    type: string
                                    nullable: true
                                  path:
                                    description: A JSON Pointer to the field to change.
                                    type: string
                                    nullable: true
                                  value:
                                    description: The new value, for `add` and `replace`.
                                    x-kubernetes-preserve-unknown-fields: true
                                    nullable: true
                                  from:
                                    description: A JSON Pointer to the source field, for `move` and `copy`.
                                    type: string
                                    nullable: true
                                nullable: true
                              nullable: true
                          nullable: true
                        listener:
                          description: A modification that adds, removes or patches Envoy listeners.
                          type: object
                          x-kubernetes-preserve-unknown-fields: true
                          properties:
                            match:
                              description: The listeners to remove or patch. By default, all. It must be absent for `Add`.
                              type: object
                              x-kubernetes-preserve-unknown-fields: true
                              properties:
                                origin:
                                  description: The purpose for which the listener was generated, such as `inbound` or `outbound`.
                                  type: string
                                  nullable: true
                                name:
                                  description: The listener's name in Envoy.
                                  type: string
                                  nullable: true
                                tags:
                                  description: The tags that the listener must have in its `io.kuma.tags` metadata.
                                  type: object
                                  additionalProperties:
                                    type: string
                                    nullable: true
                                  nullable: true
                              nullable: true
                            operation:
                              description: 'The change to make. `Patch` requires either `value` or `jsonPatches`. One of:
                                Add, Patch, Remove.'
                              type: string
                              nullable: true
                            value:
                              description: An Envoy Listener in YAML, to add or to merge into the matching listeners.
                              type: string
                              nullable: true
                            jsonPatches:
                              description: JSON Patch operations to apply to each matching listener.
                              type: array
                              items:
                                description: A JSON Patch operation (RFC 6902).
                                type: object
                                x-kubernetes-preserve-unknown-fields: true
                                properties:
                                  op:
                                    description: 'The operation to perform. `test` is not supported. One of: add, copy, move,
                                      remove, replace.'
                                    type: string
                                    nullable: true
                                  path:
                                    description: A JSON Pointer to the field to change.
                                    type: string
                                    nullable: true
                                  value:
                                    description: The new value, for `add` and `replace`.
                                    x-kubernetes-preserve-unknown-fields: true
                                    nullable: true
                                  from:
                                    description: A JSON Pointer to the source field, for `move` and `copy`.
                                    type: string
                                    nullable: true
                                nullable: true
                              nullable: true
                          nullable: true
                        networkFilter:
                          description: Adds, removes or patches the network filters in the filter chains of listeners.
                          type: object
                          x-kubernetes-preserve-unknown-fields: true
                          properties:
                            match:
                              description: The filters to modify, and the listeners that contain them. All given fields must
                                match.
                              type: object
                              x-kubernetes-preserve-unknown-fields: true
                              properties:
                                origin:
                                  description: The purpose for which the listener was generated, such as `inbound` or `outbound`.
                                  type: string
                                  nullable: true
                                name:
                                  description: The filter's name in Envoy. `Patch`, `AddBefore` and `AddAfter` require it;
                                    without it, `Remove` removes all filters.
                                  type: string
                                  nullable: true
                                listenerName:
                                  description: The listener's name in Envoy.
                                  type: string
                                  nullable: true
                                listenerTags:
                                  description: The tags that the listener must have in its `io.kuma.tags` metadata.
                                  type: object
                                  additionalProperties:
                                    type: string
                                    nullable: true
                                  nullable: true
                              nullable: true
                            operation:
                              description: 'The change to make. `AddBefore` and `AddAfter` insert next to the filter in `match.name`.
                                `Patch` requires either `value` or `jsonPatches`. One of: AddAfter, AddBefore, AddFirst, AddLast,
                                Patch, Remove.'
                              type: string
                              nullable: true
                            value:
                              description: An Envoy filter in YAML, to add or to merge into the matching filters.
                              type: string
                              nullable: true
                            jsonPatches:
                              description: JSON Patch operations to apply to the `typedConfig` of each matching filter.
                              type: array
                              items:
                                description: A JSON Patch operation (RFC 6902).
                                type: object
                                x-kubernetes-preserve-unknown-fields: true
                                properties:
                                  op:
                                    description: 'The operation to perform. `test` is not supported. One of: add, copy, move,
                                      remove, replace.'
                                    type: string
                                    nullable: true
                                  path:
                                    description: A JSON Pointer to the field to change.
                                    type: string
                                    nullable: true
                                  value:
                                    description: The new value, for `add` and `replace`.
                                    x-kubernetes-preserve-unknown-fields: true
                                    nullable: true
                                  from:
                                    description: A JSON Pointer to the source field, for `move` and `copy`.
                                    type: string
                                    nullable: true
                                nullable: true
                              nullable: true
                          nullable: true
                        httpFilter:
                          description: Adds, removes or patches the HTTP filters of HTTP connection managers.
                          type: object
                          x-kubernetes-preserve-unknown-fields: true
                          properties:
                            match:
                              description: The filters to modify, and the listeners that contain them. All given fields must
                                match.
                              type: object
                              x-kubernetes-preserve-unknown-fields: true
                              properties:
                                origin:
                                  description: The purpose for which the listener was generated, such as `inbound` or `outbound`.
                                  type: string
                                  nullable: true
                                name:
                                  description: The filter's name in Envoy. `Patch`, `AddBefore` and `AddAfter` require it;
                                    without it, `Remove` removes all filters.
                                  type: string
                                  nullable: true
                                listenerName:
                                  description: The listener's name in Envoy.
                                  type: string
                                  nullable: true
                                listenerTags:
                                  description: The tags that the listener must have in its `io.kuma.tags` metadata.
                                  type: object
                                  additionalProperties:
                                    type: string
                                    nullable: true
                                  nullable: true
                              nullable: true
                            operation:
                              description: 'The change to make. `AddBefore` and `AddAfter` insert next to the filter in `match.name`.
                                `Patch` requires either `value` or `jsonPatches`. One of: AddAfter, AddBefore, AddFirst, AddLast,
                                Patch, Remove.'
                              type: string
                              nullable: true
                            value:
                              description: An Envoy filter in YAML, to add or to merge into the matching filters.
                              type: string
                              nullable: true
                            jsonPatches:
                              description: JSON Patch operations to apply to the `typedConfig` of each matching filter.
                              type: array
                              items:
                                description: A JSON Patch operation (RFC 6902).
                                type: object
                                x-kubernetes-preserve-unknown-fields: true
                                properties:
                                  op:
                                    description: 'The operation to perform. `test` is not supported. One of: add, copy, move,
                                      remove, replace.'
                                    type: string
                                    nullable: true
                                  path:
                                    description: A JSON Pointer to the field to change.
                                    type: string
                                    nullable: true
                                  value:
                                    description: The new value, for `add` and `replace`.
                                    x-kubernetes-preserve-unknown-fields: true
                                    nullable: true
                                  from:
                                    description: A JSON Pointer to the source field, for `move` and `copy`.
                                    type: string
                                    nullable: true
                                nullable: true
                              nullable: true
                          nullable: true
                        virtualHost:
                          description: A modification that adds, removes or patches Envoy virtual hosts.
                          type: object
                          x-kubernetes-preserve-unknown-fields: true
                          properties:
                            match:
                              description: The virtual hosts to modify. All given fields must match.
                              type: object
                              x-kubernetes-preserve-unknown-fields: true
                              properties:
                                origin:
                                  description: The purpose for which the route configuration was generated, such as `inbound`
                                    or `outbound`.
                                  type: string
                                  nullable: true
                                name:
                                  description: The virtual host's name in Envoy. It must be absent for `Add`.
                                  type: string
                                  nullable: true
                                routeConfigurationName:
                                  description: The name of the route configuration that contains the virtual host.
                                  type: string
                                  nullable: true
                              nullable: true
                            operation:
                              description: 'The change to make. `Patch` requires either `value` or `jsonPatches`. One of:
                                Add, Patch, Remove.'
                              type: string
                              nullable: true
                            value:
                              description: An Envoy VirtualHost in YAML, to add or to merge into the matching virtual hosts.
                              type: string
                              nullable: true
                            jsonPatches:
                              description: JSON Patch operations to apply to each matching virtual host.
                              type: array
                              items:
                                description: A JSON Patch operation (RFC 6902).
                                type: object
                                x-kubernetes-preserve-unknown-fields: true
                                properties:
                                  op:
                                    description: 'The operation to perform. `test` is not supported. One of: add, copy, move,
                                      remove, replace.'
                                    type: string
                                    nullable: true
                                  path:
                                    description: A JSON Pointer to the field to change.
                                    type: string
                                    nullable: true
                                  value:
                                    description: The new value, for `add` and `replace`.
                                    x-kubernetes-preserve-unknown-fields: true
                                    nullable: true
                                  from:
                                    description: A JSON Pointer to the source field, for `move` and `copy`.
                                    type: string
                                    nullable: true
                                nullable: true
                              nullable: true
                          nullable: true
                      nullable: true
                    nullable: true
                nullable: true
          status:
            description: What the control plane has observed. The condition Accepted says whether the resource is in effect.
            type: object
            x-kubernetes-preserve-unknown-fields: true
            default:
              observedGeneration: -1
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: meshratelimits.kuma.io
  annotations:
    helm.sh/resource-policy: keep
    argocd.argoproj.io/sync-options: Delete=false,Prune=false,ServerSideApply=true
    kustomize.toolkit.fluxcd.io/prune: disabled
spec:
  group: kuma.io
  names:
    kind: MeshRateLimit
    listKind: MeshRateLimitList
    plural: meshratelimits
    singular: meshratelimit
    categories:
    - kuma
    shortNames:
    - mrl
  scope: Namespaced
  versions:
  - name: v1alpha1
    served: true
    storage: true
    subresources:
      status: {}
    additionalPrinterColumns:
    - name: Mesh
      type: string
      jsonPath: .metadata.labels.kuma\.io/mesh
    - name: Role
      type: string
      jsonPath: .metadata.labels.kuma\.io/policy-role
    - name: TargetRef Kind
      type: string
      jsonPath: .spec.targetRef.kind
    - name: TargetRef Name
      type: string
      jsonPath: .spec.targetRef.name
      priority: 1
    - name: Accepted
      type: string
      jsonPath: .status.conditions[?(@.type=="Accepted")].status
    - name: Reason
      type: string
      jsonPath: .status.conditions[?(@.type=="Accepted")].reason
    - name: Message
      type: string
      jsonPath: .status.conditions[?(@.type=="Accepted")].message
      priority: 1
    - name: Age
      type: date
      jsonPath: .metadata.creationTimestamp
    schema:
      openAPIV3Schema:
        description: Limits the rate of inbound requests and connections.
        type: object
        x-kubernetes-preserve-unknown-fields: true
        properties:
          apiVersion:
            type: string
          kind:
            type: string
          metadata:
            type: object
          spec:
            description: The rate limits that each selected proxy enforces on its own.
            type: object
            x-kubernetes-preserve-unknown-fields: true
            properties:
              targetRef:
                description: The proxies that the policy configures. By default, all proxies of the mesh.
                type: object
                x-kubernetes-preserve-unknown-fields: true
                properties:
                  kind:
                    description: 'The kind of the target. `Mesh` selects everything. Each policy supports only some of the
                      kinds. One of: Dataplane, Mesh, MeshExternalService, MeshGateway, MeshHTTPRoute, MeshMultiZoneService,
                      MeshService, MeshServiceSubset, MeshSubset.'
                    type: string
                    nullable: true
                  name:
                    description: The name of the resource or service to select.
                    type: string
                    nullable: true
                  tags:
                    description: The tags that an inbound or gateway listener must have. Only for `MeshSubset`, `MeshServiceSubset`
                      and `MeshGateway`.
                    type: object
                    additionalProperties:
                      type: string
                      nullable: true
                    nullable: true
                  mesh:
                    description: Must not be set. The target is always in the policy's own mesh.
                    type: string
                    nullable: true
                  proxyTypes:
                    description: The proxy types to select, `Sidecar` or `Gateway`; by default, both. Only for `Mesh` and
                      `MeshSubset`.
                    type: array
                    items:
                      type: string
                      nullable: true
                    nullable: true
                  namespace:
                    description: The Kubernetes namespace of the resource in `name`.
                    type: string
                    nullable: true
                  labels:
                    description: Selects all resources that have these labels. It cannot be combined with `name` or `namespace`.
                    type: object
                    additionalProperties:
                      type: string
                      nullable: true
                    nullable: true
                  sectionName:
                    description: Selects a single service port or Dataplane inbound by its name, or by its number if it has
                      no name.
                    type: string
                    nullable: true
                nullable: true
              from:
                type: array
                items:
                  description: The limits for inbound traffic, in the deprecated form that `rules` replaces.
                  type: object
                  x-kubernetes-preserve-unknown-fields: true
                  properties:
                    targetRef:
                      description: 'Must be `kind: Mesh`, which stands for all clients.'
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                      properties:
                        kind:
                          description: 'The kind of the target. `Mesh` selects everything. Each policy supports only some
                            of the kinds. One of: Dataplane, Mesh, MeshExternalService, MeshGateway, MeshHTTPRoute, MeshMultiZoneService,
                            MeshService, MeshServiceSubset, MeshSubset.'
                          type: string
                          nullable: true
                        name:
                          description: The name of the resource or service to select.
                          type: string
                          nullable: true
                        tags:
                          description: The tags that an inbound or gateway listener must have. Only for `MeshSubset`, `MeshServiceSubset`
                            and `MeshGateway`.
                          type: object
                          additionalProperties:
                            type: string
                            nullable: true
                          nullable: true
                        mesh:
                          description: Must not be set. The target is always in the policy's own mesh.
                          type: string
                          nullable: true
                        proxyTypes:
                          description: The proxy types to select, `Sidecar` or `Gateway`; by default, both. Only for `Mesh`
                            and `MeshSubset`.
                          type: array
                          items:
                            type: string
                            nullable: true
                          nullable: true
                        namespace:
                          description: The Kubernetes namespace of the resource in `name`.
                          type: string
                          nullable: true
                        labels:
                          description: Selects all resources that have these labels. It cannot be combined with `name` or
                            `namespace`.
                          type: object
                          additionalProperties:
                            type: string
                            nullable: true
                          nullable: true
                        sectionName:
                          description: Selects a single service port or Dataplane inbound by its name, or by its number if
                            it has no name.
                          type: string
                          nullable: true
                      nullable: true
                    default:
                      description: The rate limits to enforce.
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                      properties:
                        local:
                          description: The limits that each proxy enforces on its own. At least one of `http` and `tcp` must
                            be set.
                          type: object
                          x-kubernetes-preserve-unknown-fields: true
                          properties:
                            http:
                              description: The limit for HTTP and gRPC requests.
                              type: object
                              x-kubernetes-preserve-unknown-fields: true
                              properties:
                                disabled:
                                  description: Whether to turn the limit off, for example to override a less specific policy.
                                  type: boolean
                                  nullable: true
                                requestRate:
                                  description: The maximum rate of requests.
                                  type: object
                                  x-kubernetes-preserve-unknown-fields: true
                                  properties:
                                    num:
                                      description: The number of requests or connections that the proxy accepts in each interval.
                                      type: integer
                                      nullable: true
                                    interval:
                                      description: The length of the interval, which must be more than 50ms.
                                      type: string
                                      nullable: true
                                  nullable: true
                                onRateLimit:
                                  description: The response to requests that exceed the limit.
                                  type: object
                                  x-kubernetes-preserve-unknown-fields: true
                                  properties:
                                    status:
                                      description: The HTTP status of the response, which should be 400 or higher. By default,
                                        429.
                                      type: integer
                                      nullable: true
                                    headers:
                                      description: The headers to add to the response.
                                      type: object
                                      x-kubernetes-preserve-unknown-fields: true
                                      properties:
                                        set:
                                          description: Headers to set, replacing any existing values.
                                          type: array
                                          items:
                                            description: An HTTP header with its value.
                                            type: object
                                            x-kubernetes-preserve-unknown-fields: true
                                            properties:
                                              name:
                                                description: The header's name, in lower case.
                                                type: string
                                                nullable: true
                                              value:
                                                description: The header's value. Separate several values with commas.
                                                type: string
                                                nullable: true
                                            nullable: true
                                          nullable: true
                                        add:
                                          description: Headers to add, keeping any existing values.
                                          type: array
                                          items:
                                            description: An HTTP header with its value.
                                            type: object
                                            x-kubernetes-preserve-unknown-fields: true
                                            properties:
                                              name:
                                                description: The header's name, in lower case.
                                                type: string
                                                nullable: true
                                              value:
                                                description: The header's value. Separate several values with commas.
                                                type: string
                                                nullable: true
                                            nullable: true
                                          nullable: true
                                      nullable: true
                                  nullable: true
                              nullable: true
                            tcp:
                              description: The limit for new TCP connections.
                              type: object
                              x-kubernetes-preserve-unknown-fields: true
                              properties:
                                disabled:
                                  description: Whether to turn the limit off, for example to override a less specific policy.
                                  type: boolean
                                  nullable: true
                                connectionRate:
                                  description: The maximum rate of new connections.
                                  type: object
                                  x-kubernetes-preserve-unknown-fields: true
                                  properties:
                                    num:
                                      description: The number of requests or connections that the proxy accepts in each interval.
                                      type: integer
                                      nullable: true
                                    interval:
                                      description: The length of the interval, which must be more than 50ms.
                                      type: string
                                      nullable: true
                                  nullable: true
                              nullable: true
                          nullable: true
                      nullable: true
                  nullable: true
                nullable: true
              to:
                type: array
                items:
                  description: The limits for traffic that passes through a builtin gateway.
                  type: object
                  x-kubernetes-preserve-unknown-fields: true
                  properties:
                    targetRef:
                      description: 'Must be `kind: Mesh`, which stands for all traffic through the gateway.'
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                      properties:
                        kind:
                          description: 'The kind of the target. `Mesh` selects everything. Each policy supports only some
                            of the kinds. One of: Dataplane, Mesh, MeshExternalService, MeshGateway, MeshHTTPRoute, MeshMultiZoneService,
                            MeshService, MeshServiceSubset, MeshSubset.'
                          type: string
                          nullable: true
                        name:
                          description: The name of the resource or service to select.
                          type: string
                          nullable: true
                        tags:
                          description: The tags that an inbound or gateway listener must have. Only for `MeshSubset`, `MeshServiceSubset`
                            and `MeshGateway`.
                          type: object
                          additionalProperties:
                            type: string
                            nullable: true
                          nullable: true
                        mesh:
                          description: Must not be set. The target is always in the policy's own mesh.
                          type: string
                          nullable: true
                        proxyTypes:
                          description: The proxy types to select, `Sidecar` or `Gateway`; by default, both. Only for `Mesh`
                            and `MeshSubset`.
                          type: array
                          items:
                            type: string
                            nullable: true
                          nullable: true
                        namespace:
                          description: The Kubernetes namespace of the resource in `name`.
                          type: string
                          nullable: true
                        labels:
                          description: Selects all resources that have these labels. It cannot be combined with `name` or
                            `namespace`.
                          type: object
                          additionalProperties:
                            type: string
                            nullable: true
                          nullable: true
                        sectionName:
                          description: Selects a single service port or Dataplane inbound by its name, or by its number if
                            it has no name.
                          type: string
                          nullable: true
                      nullable: true
                    default:
                      description: The rate limits to enforce.
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                      properties:
                        local:
                          description: The limits that each proxy enforces on its own. At least one of `http` and `tcp` must
                            be set.
                          type: object
                          x-kubernetes-preserve-unknown-fields: true
                          properties:
                            http:
                              description: The limit for HTTP and gRPC requests.
                              type: object
                              x-kubernetes-preserve-unknown-fields: true
                              properties:
                                disabled:
                                  description: Whether to turn the limit off, for example to override a less specific policy.
                                  type: boolean
                                  nullable: true
                                requestRate:
                                  description: The maximum rate of requests.
                                  type: object
                                  x-kubernetes-preserve-unknown-fields: true
                                  properties:
                                    num:
                                      description: The number of requests or connections that the proxy accepts in each interval.
                                      type: integer
                                      nullable: true
                                    interval:
                                      description: The length of the interval, which must be more than 50ms.
                                      type: string
                                      nullable: true
                                  nullable: true
                                onRateLimit:
                                  description: The response to requests that exceed the limit.
                                  type: object
                                  x-kubernetes-preserve-unknown-fields: true
                                  properties:
                                    status:
                                      description: The HTTP status of the response, which should be 400 or higher. By default,
                                        429.
                                      type: integer
                                      nullable: true
                                    headers:
                                      description: The headers to add to the response.
                                      type: object
                                      x-kubernetes-preserve-unknown-fields: true
                                      properties:
                                        set:
                                          description: Headers to set, replacing any existing values.
                                          type: array
                                          items:
                                            description: An HTTP header with its value.
                                            type: object
                                            x-kubernetes-preserve-unknown-fields: true
                                            properties:
                                              name:
                                                description: The header's name, in lower case.
                                                type: string
                                                nullable: true
                                              value:
                                                description: The header's value. Separate several values with commas.
                                                type: string
                                                nullable: true
                                            nullable: true
                                          nullable: true
                                        add:
                                          description: Headers to add, keeping any existing values.
                                          type: array
                                          items:
                                            description: An HTTP header with its value.
                                            type: object
                                            x-kubernetes-preserve-unknown-fields: true
                                            properties:
                                              name:
                                                description: The header's name, in lower case.
                                                type: string
                                                nullable: true
                                              value:
                                                description: The header's value. Separate several values with commas.
                                                type: string
                                                nullable: true
                                            nullable: true
                                          nullable: true
                                      nullable: true
                                  nullable: true
                              nullable: true
                            tcp:
                              description: The limit for new TCP connections.
                              type: object
                              x-kubernetes-preserve-unknown-fields: true
                              properties:
                                disabled:
                                  description: Whether to turn the limit off, for example to override a less specific policy.
                                  type: boolean
                                  nullable: true
                                connectionRate:
                                  description: The maximum rate of new connections.
                                  type: object
                                  x-kubernetes-preserve-unknown-fields: true
                                  properties:
                                    num:
                                      description: The number of requests or connections that the proxy accepts in each interval.
                                      type: integer
                                      nullable: true
                                    interval:
                                      description: The length of the interval, which must be more than 50ms.
                                      type: string
                                      nullable: true
                                  nullable: true
                              nullable: true
                          nullable: true
                      nullable: true
                  nullable: true
                nullable: true
              rules:
                type: array
                items:
                  description: The limits for inbound traffic. A rule that matches on `spiffeID` cannot have a `tcp` limit.
                  type: object
                  x-kubernetes-preserve-unknown-fields: true
                  properties:
                    matches:
                      description: The clients that the rule applies to; one of the entries must match. By default, all clients.
                      type: array
                      items:
                        description: A condition on inbound traffic. If both fields are set, both must match.
                        type: object
                        x-kubernetes-preserve-unknown-fields: true
                        properties:
                          spiffeID:
                            description: A condition on the SPIFFE ID in the client's certificate.
                            type: object
                            x-kubernetes-preserve-unknown-fields: true
                            properties:
                              type:
                                description: 'Whether the ID must equal `value` or begin with it. One of: Exact, Prefix.'
                                type: string
                                nullable: true
                              value:
                                description: A SPIFFE ID or a prefix of one, such as `spiffe://default.east.mesh.local/service/web`.
                                type: string
                                nullable: true
                            nullable: true
                          sni:
                            description: A condition on the server name (SNI) in the client's TLS handshake.
                            type: object
                            x-kubernetes-preserve-unknown-fields: true
                            properties:
                              type:
                                description: 'How the name is matched. Only exact matches are supported. One of: Exact.'
                                type: string
                                nullable: true
                              value:
                                description: The server name.
                                type: string
                                nullable: true
                            nullable: true
                        nullable: true
                      nullable: true
                    default:
                      description: The rate limits to enforce.
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                      properties:
                        local:
                          description: The limits that each proxy enforces on its own. At least one of `http` and `tcp` must
                            be set.
                          type: object
                          x-kubernetes-preserve-unknown-fields: true
                          properties:
                            http:
                              description: The limit for HTTP and gRPC requests.
                              type: object
                              x-kubernetes-preserve-unknown-fields: true
                              properties:
                                disabled:
                                  description: Whether to turn the limit off, for example to override a less specific policy.
                                  type: boolean
                                  nullable: true
                                requestRate:
                                  description: The maximum rate of requests.
                                  type: object
                                  x-kubernetes-preserve-unknown-fields: true
                                  properties:
                                    num:
                                      description: The number of requests or connections that the proxy accepts in each interval.
                                      type: integer
                                      nullable: true
                                    interval:
                                      description: The length of the interval, which must be more than 50ms.
                                      type: string
                                      nullable: true
                                  nullable: true
                                onRateLimit:
                                  description: The response to requests that exceed the limit.
                                  type: object
                                  x-kubernetes-preserve-unknown-fields: true
                                  properties:
                                    status:
                                      description: The HTTP status of the response, which should be 400 or higher. By default,
                                        429.
                                      type: integer
                                      nullable: true
                                    headers:
                                      description: The headers to add to the response.
                                      type: object
                                      x-kubernetes-preserve-unknown-fields: true
                                      properties:
                                        set:
                                          description: Headers to set, replacing any existing values.
                                          type: array
                                          items:
                                            description: An HTTP header with its value.
                                            type: object
                                            x-kubernetes-preserve-unknown-fields: true
                                            properties:
                                              name:
                                                description: The header's name, in lower case.
                                                type: string
                                                nullable: true
                                              value:
                                                description: The header's value. Separate several values with commas.
                                                type: string
                                                nullable: true
                                            nullable: true
                                          nullable: true
                                        add:
                                          description: Headers to add, keeping any existing values.
                                          type: array
                                          items:
                                            description: An HTTP header with its value.
                                            type: object
                                            x-kubernetes-preserve-unknown-fields: true
                                            properties:
                                              name:
                                                description: The header's name, in lower case.
                                                type: string
                                                nullable: true
                                              value:
                                                description: The header's value. Separate several values with commas.
                                                type: string
                                                nullable: true
                                            nullable: true
                                          nullable: true
                                      nullable: true
                                  nullable: true
                              nullable: true
                            tcp:
                              description: The limit for new TCP connections.
                              type: object
                              x-kubernetes-preserve-unknown-fields: true
                              properties:
                                disabled:
                                  description: Whether to turn the limit off, for example to override a less specific policy.
                                  type: boolean
                                  nullable: true
                                connectionRate:
                                  description: The maximum rate of new connections.
                                  type: object
                                  x-kubernetes-preserve-unknown-fields: true
                                  properties:
                                    num:
                                      description: The number of requests or connections that the proxy accepts in each interval.
                                      type: integer
                                      nullable: true
                                    interval:
                                      description: The length of the interval, which must be more than 50ms.
                                      type: string
                                      nullable: true
                                  nullable: true
                              nullable: true
                          nullable: true
                      nullable: true
                  nullable: true
                nullable: true
          status:
            description: What the control plane has observed. The condition Accepted says whether the resource is in effect.
            type: object
            x-kubernetes-preserve-unknown-fields: true
            default:
              observedGeneration: -1
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: meshretries.kuma.io
  annotations:
    helm.sh/resource-policy: keep
    argocd.argoproj.io/sync-options: Delete=false,Prune=false,ServerSideApply=true
    kustomize.toolkit.fluxcd.io/prune: disabled
spec:
  group: kuma.io
  names:
    kind: MeshRetry
    listKind: MeshRetryList
    plural: meshretries
    singular: meshretry
    categories:
    - kuma
    shortNames:
    - mr
  scope: Namespaced
  versions:
  - name: v1alpha1
    served: true
    storage: true
    subresources:
      status: {}
    additionalPrinterColumns:
    - name: Mesh
      type: string
      jsonPath: .metadata.labels.kuma\.io/mesh
    - name: Role
      type: string
      jsonPath: .metadata.labels.kuma\.io/policy-role
    - name: TargetRef Kind
      type: string
      jsonPath: .spec.targetRef.kind
    - name: TargetRef Name
      type: string
      jsonPath: .spec.targetRef.name
      priority: 1
    - name: Accepted
      type: string
      jsonPath: .status.conditions[?(@.type=="Accepted")].status
    - name: Reason
      type: string
      jsonPath: .status.conditions[?(@.type=="Accepted")].reason
    - name: Message
      type: string
      jsonPath: .status.conditions[?(@.type=="Accepted")].message
      priority: 1
    - name: Age
      type: date
      jsonPath: .metadata.creationTimestamp
    schema:
      openAPIV3Schema:
        description: Which failed requests and connections are retried, and how often.
        type: object
        x-kubernetes-preserve-unknown-fields: true
        properties:
          apiVersion:
            type: string
          kind:
            type: string
          metadata:
            type: object
          spec:
            description: The retries of the traffic that the selected proxies send.
            type: object
            x-kubernetes-preserve-unknown-fields: true
            properties:
              targetRef:
                description: The proxies that the policy configures. By default, all proxies of the mesh.
                type: object
                x-kubernetes-preserve-unknown-fields: true
                properties:
                  kind:
                    description: 'The kind of the target. `Mesh` selects everything. Each policy supports only some of the
                      kinds. One of: Dataplane, Mesh, MeshExternalService, MeshGateway, MeshHTTPRoute, MeshMultiZoneService,
                      MeshService, MeshServiceSubset, MeshSubset.'
                    type: string
                    nullable: true
                  name:
                    description: The name of the resource or service to select.
                    type: string
                    nullable: true
                  tags:
                    description: The tags that an inbound or gateway listener must have. Only for `MeshSubset`, `MeshServiceSubset`
                      and `MeshGateway`.
                    type: object
                    additionalProperties:
                      type: string
                      nullable: true
                    nullable: true
                  mesh:
                    description: Must not be set. The target is always in the policy's own mesh.
                    type: string
                    nullable: true
                  proxyTypes:
                    description: The proxy types to select, `Sidecar` or `Gateway`; by default, both. Only for `Mesh` and
                      `MeshSubset`.
                    type: array
                    items:
                      type: string
                      nullable: true
                    nullable: true
                  namespace:
                    description: The Kubernetes namespace of the resource in `name`.
                    type: string
                    nullable: true
                  labels:
                    description: Selects all resources that have these labels. It cannot be combined with `name` or `namespace`.
                    type: object
                    additionalProperties:
                      type: string
                      nullable: true
                    nullable: true
                  sectionName:
                    description: Selects a single service port or Dataplane inbound by its name, or by its number if it has
                      no name.
                    type: string
                    nullable: true
                nullable: true
              to:
                type: array
                items:
                  description: The retries of outbound traffic to a destination.
                  type: object
                  x-kubernetes-preserve-unknown-fields: true
                  properties:
                    targetRef:
                      description: 'The destination that the entry applies to, or `kind: Mesh` for all destinations.'
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                      properties:
                        kind:
                          description: 'The kind of the target. `Mesh` selects everything. Each policy supports only some
                            of the kinds. One of: Dataplane, Mesh, MeshExternalService, MeshGateway, MeshHTTPRoute, MeshMultiZoneService,
                            MeshService, MeshServiceSubset, MeshSubset.'
                          type: string
                          nullable: true
                        name:
                          description: The name of the resource or service to select.
                          type: string
                          nullable: true
                        tags:
                          description: The tags that an inbound or gateway listener must have. Only for `MeshSubset`, `MeshServiceSubset`
                            and `MeshGateway`.
                          type: object
                          additionalProperties:
                            type: string
                            nullable: true
                          nullable: true
                        mesh:
                          description: Must not be set. The target is always in the policy's own mesh.
                          type: string
                          nullable: true
                        proxyTypes:
                          description: The proxy types to select, `Sidecar` or `Gateway`; by default, both. Only for `Mesh`
                            and `MeshSubset`.
                          type: array
                          items:
                            type: string
                            nullable: true
                          nullable: true
                        namespace:
                          description: The Kubernetes namespace of the resource in `name`.
                          type: string
                          nullable: true
                        labels:
                          description: Selects all resources that have these labels. It cannot be combined with `name` or
                            `namespace`.
                          type: object
                          additionalProperties:
                            type: string
                            nullable: true
                          nullable: true
                        sectionName:
                          description: Selects a single service port or Dataplane inbound by its name, or by its number if
                            it has no name.
                          type: string
                          nullable: true
                      nullable: true
                    default:
                      description: The retry settings for each protocol. At least one must be set.
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                      properties:
                        tcp:
                          description: The retries of failed connection attempts to TCP destinations.
                          type: object
                          x-kubernetes-preserve-unknown-fields: true
                          properties:
                            maxConnectAttempt:
                              description: The maximum number of connection attempts, including the first. By default, 1.
                              type: integer
                              nullable: true
                          nullable: true
                        http:
                          description: The retries of HTTP requests.
                          type: object
                          x-kubernetes-preserve-unknown-fields: true
                          properties:
                            numRetries:
                              description: The maximum number of retries after the first attempt; 0 disables retries. By default,
                                1.
                              type: integer
                              nullable: true
                            perTryTimeout:
                              description: The timeout of each attempt. By default, only the request timeout applies.
                              type: string
                              nullable: true
                            backOff:
                              description: The exponential back-off between attempts. Each delay is random, below a bound
                                that grows with each retry.
                              type: object
                              x-kubernetes-preserve-unknown-fields: true
                              properties:
                                baseInterval:
                                  description: The bound for the delay before the first retry. By default, 25ms.
                                  type: string
                                  nullable: true
                                maxInterval:
                                  description: The longest delay between two attempts. By default, ten times `baseInterval`.
                                  type: string
                                  nullable: true
                              nullable: true
                            rateLimitedBackOff:
                              description: The back-off that replaces `backOff` if a response header says when the client
                                may retry.
                              type: object
                              x-kubernetes-preserve-unknown-fields: true
                              properties:
                                resetHeaders:
                                  description: The headers to look for, in order. At least one is required.
                                  type: array
                                  items:
                                    description: A response header that says when the client may retry, such as `retry-after`.
                                    type: object
                                    x-kubernetes-preserve-unknown-fields: true
                                    properties:
                                      name:
                                        description: The header's name, in lower case.
                                        type: string
                                        nullable: true
                                      format:
                                        description: 'Whether the value is a delay in `Seconds` or a `UnixTimestamp`. One
                                          of: Seconds, UnixTimestamp.'
                                        type: string
                                        nullable: true
                                    nullable: true
                                  nullable: true
                                maxInterval:
                                  description: The longest delay that a header may ask for. By default, 5m.
                                  type: string
                                  nullable: true
                              nullable: true
                            retryOn:
                              description: 'The failures to retry: the conditions `5xx`, `GatewayError`, `Reset`, `Retriable4xx`,
                                `ConnectFailure`, `EnvoyRatelimited`, `RefusedStream` and `Http3PostConnectFailure`, and statuses
                                such as `"503"`. If no condition is listed, `ConnectFailure` and `RefusedStream` apply, under
                                which no server has got the request; without a status either, so does `GatewayError`. Entries
                                such as `HttpMethodGet` limit retries to these methods.'
                              type: array
                              items:
                                type: string
                                nullable: true
                              nullable: true
                            retriableResponseHeaders:
                              description: Conditions on response headers. A response that matches any of them is retried.
                              type: array
                              items:
                                description: A condition on an HTTP header.
                                type: object
                                x-kubernetes-preserve-unknown-fields: true
                                properties:
                                  type:
                                    description: 'How the header is matched. `Present` and `Absent` take no `value`. One of:
                                      Absent, Exact, Prefix, Present, RegularExpression. Default: ''Exact''.'
                                    type: string
                                    nullable: true
                                  name:
                                    description: The header's name, in lower case.
                                    type: string
                                    nullable: true
                                  value:
                                    description: The exact value, prefix or RE2 regular expression to match.
                                    type: string
                                    nullable: true
                                nullable: true
                              nullable: true
                            retriableRequestHeaders:
                              description: Conditions on request headers. Only a request that matches one of them, or one
                                of the methods in `retryOn`, is retried.
                              type: array
                              items:
                                description: A condition on an HTTP header.
                                type: object
                                x-kubernetes-preserve-unknown-fields: true
                                properties:
                                  type:
                                    description: 'How the header is matched. `Present` and `Absent` take no `value`. One of:
                                      Absent, Exact, Prefix, Present, RegularExpression. Default: ''Exact''.'
                                    type: string
                                    nullable: true
                                  name:
                                    description: The header's name, in lower case.
                                    type: string
                                    nullable: true
                                  value:
                                    description: The exact value, prefix or RE2 regular expression to match.
                                    type: string
                                    nullable: true
                                nullable: true
                              nullable: true
                            hostSelection:
                              type: array
                              items:
                                description: A rule for the endpoints that a retry avoids.
                                type: object
                                x-kubernetes-preserve-unknown-fields: true
                                properties:
                                  predicate:
                                    description: 'Whether to avoid the endpoints that were already tried (`OmitPreviousHosts`),
                                      those with `tags` (`OmitHostsWithTags`), or the priority levels that were already tried
                                      (`OmitPreviousPriorities`). One of: OmitHostsWithTags, OmitPreviousHosts, OmitPreviousPriorities.'
                                    type: string
                                    nullable: true
                                  tags:
                                    description: The tags of the endpoints to avoid, for `OmitHostsWithTags`.
                                    type: object
                                    additionalProperties:
                                      type: string
                                      nullable: true
                                    nullable: true
                                  updateFrequency:
                                    description: 'The number of attempts before the tried priority levels are excluded, for
                                      `OmitPreviousPriorities`. Default: 2.'
                                    type: integer
                                    nullable: true
                                nullable: true
                              nullable: true
                            hostSelectionMaxAttempts:
                              description: How many times another endpoint is chosen if `hostSelection` rejects one, before
                                the last choice is used anyway. By default, 1.
                              type: integer
                              nullable: true
                          nullable: true
                        grpc:
                          description: The retries of gRPC calls.
                          type: object
                          x-kubernetes-preserve-unknown-fields: true
                          properties:
                            numRetries:
                              description: The maximum number of retries after the first attempt; 0 disables retries. By default,
                                1.
                              type: integer
                              nullable: true
                            perTryTimeout:
                              description: The timeout of each attempt. By default, only the request timeout applies.
                              type: string
                              nullable: true
                            backOff:
                              description: The exponential back-off between attempts. Each delay is random, below a bound
                                that grows with each retry.
                              type: object
                              x-kubernetes-preserve-unknown-fields: true
                              properties:
                                baseInterval:
                                  description: The bound for the delay before the first retry. By default, 25ms.
                                  type: string
                                  nullable: true
                                maxInterval:
                                  description: The longest delay between two attempts. By default, ten times `baseInterval`.
                                  type: string
                                  nullable: true
                              nullable: true
                            rateLimitedBackOff:
                              description: The back-off that replaces `backOff` if a response header says when the client
                                may retry.
                              type: object
                              x-kubernetes-preserve-unknown-fields: true
                              properties:
                                resetHeaders:
                                  description: The headers to look for, in order. At least one is required.
                                  type: array
                                  items:
                                    description: A response header that says when the client may retry, such as `retry-after`.
                                    type: object
                                    x-kubernetes-preserve-unknown-fields: true
                                    properties:
                                      name:
                                        description: The header's name, in lower case.
                                        type: string
                                        nullable: true
                                      format:
                                        description: 'Whether the value is a delay in `Seconds` or a `UnixTimestamp`. One
                                          of: Seconds, UnixTimestamp.'
                                        type: string
                                        nullable: true
                                    nullable: true
                                  nullable: true
                                maxInterval:
                                  description: The longest delay that a header may ask for. By default, 5m.
                                  type: string
                                  nullable: true
                              nullable: true
                            retryOn:
                              description: The gRPC statuses to retry. By default, `Canceled`, `ResourceExhausted` and `Unavailable`,
                                as well as connection failures, resets, refused streams and gateway errors.
                              type: array
                              items:
                                description: 'One of: Canceled, DeadlineExceeded, Internal, ResourceExhausted, Unavailable.'
                                type: string
                                nullable: true
                              nullable: true
                          nullable: true
                      nullable: true
                  nullable: true
                nullable: true
          status:
            description: What the control plane has observed. The condition Accepted says whether the resource is in effect.
            type: object
            x-kubernetes-preserve-unknown-fields: true
            default:
              observedGeneration: -1
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: meshserviceprofiles.kuma.io
  annotations:
    helm.sh/resource-policy: keep
    argocd.argoproj.io/sync-options: Delete=false,Prune=false,ServerSideApply=true
    kustomize.toolkit.fluxcd.io/prune: disabled
spec:
  group: kuma.io
  names:
    kind: MeshServiceProfile
    listKind: MeshServiceProfileList
    plural: meshserviceprofiles
    singular: meshserviceprofile
    categories:
    - kuma
    shortNames:
    - msp
  scope: Namespaced
  versions:
  - name: v1alpha1
    served: true
    storage: true
    subresources:
      status: {}
    additionalPrinterColumns:
    - name: Mesh
      type: string
      jsonPath: .metadata.labels.kuma\.io/mesh
    - name: Accepted
      type: string
      jsonPath: .status.conditions[?(@.type=="Accepted")].status
    - name: Reason
      type: string
      jsonPath: .status.conditions[?(@.type=="Accepted")].reason
    - name: Message
      type: string
      jsonPath: .status.conditions[?(@.type=="Accepted")].message
      priority: 1
    - name: Age
      type: date
      jsonPath: .metadata.creationTimestamp
    schema:
      openAPIV3Schema:
        type: object
        x-kubernetes-preserve-unknown-fields: true
        properties:
          apiVersion:
            type: string
          kind:
            type: string
          metadata:
            type: object
          spec:
            description: The normal behaviour of the service with the same name, which diagnostics and guards take into account.
              It does not change the configuration of any proxy.
            type: object
            x-kubernetes-preserve-unknown-fields: true
            properties:
              expectedStatuses:
                description: The HTTP statuses that count as successes if the application sends them. At most 32.
                type: array
                items:
                  type: integer
                  nullable: true
                nullable: true
              expectedGrpcStatuses:
                description: The gRPC statuses that count as successes if the application sends them. At most 32.
                type: array
                items:
                  description: 'One of: ABORTED, ALREADY_EXISTS, CANCELLED, DATA_LOSS, DEADLINE_EXCEEDED, FAILED_PRECONDITION,
                    INTERNAL, INVALID_ARGUMENT, NOT_FOUND, OUT_OF_RANGE, PERMISSION_DENIED, RESOURCE_EXHAUSTED, UNAUTHENTICATED,
                    UNAVAILABLE, UNIMPLEMENTED, UNKNOWN.'
                  type: string
                  nullable: true
                nullable: true
              errorPercentage:
                description: The percentage of calls that may fail, for any reason, without being a problem. From 0, the default,
                  to 50.
                type: number
                nullable: true
              latencyP95:
                description: The acceptable 95th percentile of the latency. The service is not reported as slow while 95%
                  of its requests take at most this long.
                type: string
                nullable: true
          status:
            description: What the control plane has observed. The condition Accepted says whether the resource is in effect.
            type: object
            x-kubernetes-preserve-unknown-fields: true
            default:
              observedGeneration: -1
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: meshservices.kuma.io
  annotations:
    helm.sh/resource-policy: keep
    argocd.argoproj.io/sync-options: Delete=false,Prune=false,ServerSideApply=true
    kustomize.toolkit.fluxcd.io/prune: disabled
spec:
  group: kuma.io
  names:
    kind: MeshService
    listKind: MeshServiceList
    plural: meshservices
    singular: meshservice
    categories:
    - kuma
    shortNames:
    - msvc
  scope: Namespaced
  versions:
  - name: v1alpha1
    served: true
    storage: true
    subresources:
      status: {}
    additionalPrinterColumns:
    - name: Mesh
      type: string
      jsonPath: .metadata.labels.kuma\.io/mesh
    - name: Hostname
      type: string
      jsonPath: .status.addresses[0].hostname
    - name: Accepted
      type: string
      jsonPath: .status.conditions[?(@.type=="Accepted")].status
    - name: Reason
      type: string
      jsonPath: .status.conditions[?(@.type=="Accepted")].reason
    - name: Message
      type: string
      jsonPath: .status.conditions[?(@.type=="Accepted")].message
      priority: 1
    - name: Age
      type: date
      jsonPath: .metadata.creationTimestamp
    schema:
      openAPIV3Schema:
        type: object
        x-kubernetes-preserve-unknown-fields: true
        properties:
          apiVersion:
            type: string
          kind:
            type: string
          metadata:
            type: object
          spec:
            description: 'A service in one zone: a set of proxies, and the ports at which clients call them.'
            type: object
            x-kubernetes-preserve-unknown-fields: true
            properties:
              state:
                description: 'Whether at least one proxy is ready on all ports of the service. The control plane maintains
                  it. One of: Available, Unavailable. Default: ''Unavailable''.'
                type: string
                nullable: true
              selector:
                description: The proxies that serve the service. Set at most one of the fields.
                type: object
                x-kubernetes-preserve-unknown-fields: true
                properties:
                  dataplaneTags:
                    description: Selects the Dataplanes that have an inbound with all of these tags.
                    type: object
                    additionalProperties:
                      type: string
                      nullable: true
                    nullable: true
                  dataplaneRef:
                    description: A reference to a single Dataplane.
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                    properties:
                      name:
                        description: The name of the Dataplane.
                        type: string
                        nullable: true
                    nullable: true
                  dataplaneLabels:
                    description: Selects the Dataplanes that have all of these labels. An empty selector selects none.
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                    properties:
                      matchLabels:
                        description: The labels that a resource must all have, with these values.
                        type: object
                        additionalProperties:
                          type: string
                          nullable: true
                        nullable: true
                    nullable: true
                nullable: true
              ports:
                type: array
                items:
                  description: A port of the service.
                  type: object
                  x-kubernetes-preserve-unknown-fields: true
                  properties:
                    name:
                      description: The name by which a policy's `sectionName` refers to the port.
                      type: string
                      nullable: true
                    port:
                      description: The port number that clients call.
                      type: integer
                      nullable: true
                    targetPort:
                      description: The port number or the name of the inbound that receives the traffic. By default, `port`.
                      x-kubernetes-preserve-unknown-fields: true
                      nullable: true
                    appProtocol:
                      description: 'The application protocol: `tcp`, `http`, `http2`, `grpc` or `kafka`. Any other, such as
                        `https` or `kubernetes.io/ws`, is proxied as TCP. Default: ''tcp''.'
                      type: string
                      nullable: true
                  nullable: true
                nullable: true
              identities:
                description: The identities that clients accept from the service's proxies. The control plane maintains them.
                type: array
                items:
                  description: An identity that clients accept in the certificates of the service's proxies.
                  type: object
                  x-kubernetes-preserve-unknown-fields: true
                  properties:
                    type:
                      description: 'Whether `value` is a `kuma.io/service` tag or a SPIFFE ID. One of: ServiceTag, SpiffeID.'
                      type: string
                      nullable: true
                    value:
                      description: The service tag or the SPIFFE ID.
                      type: string
                      nullable: true
                  nullable: true
                nullable: true
              floatingAddresses:
                description: Up to 16 IP addresses that move between the service's hosts, as with keepalived. Callers that
                  use them get mTLS, and verify the service's identity. The hosts need transparent proxying.
                type: array
                items:
                  type: string
                  nullable: true
                nullable: true
          status:
            description: What the control plane has observed. The condition Accepted says whether the resource is in effect.
            type: object
            x-kubernetes-preserve-unknown-fields: true
            properties:
              addresses:
                type: array
                items:
                  description: A hostname under which applications can call the service.
                  type: object
                  x-kubernetes-preserve-unknown-fields: true
                  properties:
                    hostname:
                      description: The DNS name.
                      x-kubernetes-preserve-unknown-fields: true
                    origin:
                      description: The source of the name, such as `HostnameGenerator`.
                      x-kubernetes-preserve-unknown-fields: true
                    hostnameGeneratorRef:
                      description: The HostnameGenerator that produced the name.
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                      properties:
                        coreName:
                          description: The name of the HostnameGenerator.
                          x-kubernetes-preserve-unknown-fields: true
              vips:
                type: array
                items:
                  description: A virtual IP address of the service, which applications call through transparent proxying.
                  type: object
                  x-kubernetes-preserve-unknown-fields: true
                  properties:
                    ip:
                      description: The IP address.
                      x-kubernetes-preserve-unknown-fields: true
              tls:
                description: The service's readiness for mTLS.
                type: object
                x-kubernetes-preserve-unknown-fields: true
                properties:
                  status:
                    description: '`Ready` once all of the service''s proxies have had certificates, so that clients can use
                      mTLS. It then stays `Ready` while the mesh has mTLS. Only Kuma 3.0 writes `Pending`, shortly before
                      `Ready`. One of: NotReady, Pending, Ready.'
                    x-kubernetes-preserve-unknown-fields: true
              hostnameGenerators:
                type: array
                items:
                  description: The outcome of a HostnameGenerator that selects the service.
                  type: object
                  x-kubernetes-preserve-unknown-fields: true
                  properties:
                    hostnameGeneratorRef:
                      description: A reference to a HostnameGenerator.
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                      properties:
                        coreName:
                          description: The name of the HostnameGenerator.
                          x-kubernetes-preserve-unknown-fields: true
                    conditions:
                      description: The condition `Generated`, which is false if the template fails or another service has
                        the hostname.
                      type: array
                      items:
                        description: An observation about the resource, in the form of a Kubernetes condition.
                        type: object
                        x-kubernetes-preserve-unknown-fields: true
                        properties:
                          type:
                            description: The aspect that the condition reports on.
                            x-kubernetes-preserve-unknown-fields: true
                          status:
                            description: 'Whether the condition holds. One of: False, True, Unknown.'
                            x-kubernetes-preserve-unknown-fields: true
                          reason:
                            description: A machine-readable word that explains the status.
                            x-kubernetes-preserve-unknown-fields: true
                          message:
                            description: A human-readable explanation of the status.
                            x-kubernetes-preserve-unknown-fields: true
              dataplaneProxies:
                description: The numbers of proxies that serve the service.
                type: object
                x-kubernetes-preserve-unknown-fields: true
                properties:
                  connected:
                    description: The number of proxies that are connected to the control plane.
                    x-kubernetes-preserve-unknown-fields: true
                  healthy:
                    description: The number of proxies that are ready on all ports of the service, and not known to be disconnected.
                    x-kubernetes-preserve-unknown-fields: true
                  total:
                    description: The number of selected proxies.
                    x-kubernetes-preserve-unknown-fields: true
              establishedDataplanes:
                description: While the instances of a generated service differ, up to 16 of those that were there first. They
                  decide the names and protocols of its ports.
                type: array
                items:
                  x-kubernetes-preserve-unknown-fields: true
            default:
              observedGeneration: -1
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: meshtcproutes.kuma.io
  annotations:
    helm.sh/resource-policy: keep
    argocd.argoproj.io/sync-options: Delete=false,Prune=false,ServerSideApply=true
    kustomize.toolkit.fluxcd.io/prune: disabled
spec:
  group: kuma.io
  names:
    kind: MeshTCPRoute
    listKind: MeshTCPRouteList
    plural: meshtcproutes
    singular: meshtcproute
    categories:
    - kuma
    shortNames:
    - mtcpr
  scope: Namespaced
  versions:
  - name: v1alpha1
    served: true
    storage: true
    subresources:
      status: {}
    additionalPrinterColumns:
    - name: Mesh
      type: string
      jsonPath: .metadata.labels.kuma\.io/mesh
    - name: Role
      type: string
      jsonPath: .metadata.labels.kuma\.io/policy-role
    - name: TargetRef Kind
      type: string
      jsonPath: .spec.targetRef.kind
    - name: TargetRef Name
      type: string
      jsonPath: .spec.targetRef.name
      priority: 1
    - name: Accepted
      type: string
      jsonPath: .status.conditions[?(@.type=="Accepted")].status
    - name: Reason
      type: string
      jsonPath: .status.conditions[?(@.type=="Accepted")].reason
    - name: Message
      type: string
      jsonPath: .status.conditions[?(@.type=="Accepted")].message
      priority: 1
    - name: Age
      type: date
      jsonPath: .metadata.creationTimestamp
    schema:
      openAPIV3Schema:
        description: Routes TCP connections to destinations.
        type: object
        x-kubernetes-preserve-unknown-fields: true
        properties:
          apiVersion:
            type: string
          kind:
            type: string
          metadata:
            type: object
          spec:
            description: The routes for the TCP connections that the selected proxies open.
            type: object
            x-kubernetes-preserve-unknown-fields: true
            properties:
              targetRef:
                description: The proxies that the policy configures. By default, all proxies of the mesh.
                type: object
                x-kubernetes-preserve-unknown-fields: true
                properties:
                  kind:
                    description: 'The kind of the target. `Mesh` selects everything. Each policy supports only some of the
                      kinds. One of: Dataplane, Mesh, MeshExternalService, MeshGateway, MeshHTTPRoute, MeshMultiZoneService,
                      MeshService, MeshServiceSubset, MeshSubset.'
                    type: string
                    nullable: true
                  name:
                    description: The name of the resource or service to select.
                    type: string
                    nullable: true
                  tags:
                    description: The tags that an inbound or gateway listener must have. Only for `MeshSubset`, `MeshServiceSubset`
                      and `MeshGateway`.
                    type: object
                    additionalProperties:
                      type: string
                      nullable: true
                    nullable: true
                  mesh:
                    description: Must not be set. The target is always in the policy's own mesh.
                    type: string
                    nullable: true
                  proxyTypes:
                    description: The proxy types to select, `Sidecar` or `Gateway`; by default, both. Only for `Mesh` and
                      `MeshSubset`.
                    type: array
                    items:
                      type: string
                      nullable: true
                    nullable: true
                  namespace:
                    description: The Kubernetes namespace of the resource in `name`.
                    type: string
                    nullable: true
                  labels:
                    description: Selects all resources that have these labels. It cannot be combined with `name` or `namespace`.
                    type: object
                    additionalProperties:
                      type: string
                      nullable: true
                    nullable: true
                  sectionName:
                    description: Selects a single service port or Dataplane inbound by its name, or by its number if it has
                      no name.
                    type: string
                    nullable: true
                nullable: true
              to:
                type: array
                items:
                  description: The route for the connections to a destination.
                  type: object
                  x-kubernetes-preserve-unknown-fields: true
                  properties:
                    targetRef:
                      description: 'The service whose connections are routed. For routes of a MeshGateway, it must be `kind:
                        Mesh`.'
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                      properties:
                        kind:
                          description: 'The kind of the target. `Mesh` selects everything. Each policy supports only some
                            of the kinds. One of: Dataplane, Mesh, MeshExternalService, MeshGateway, MeshHTTPRoute, MeshMultiZoneService,
                            MeshService, MeshServiceSubset, MeshSubset.'
                          type: string
                          nullable: true
                        name:
                          description: The name of the resource or service to select.
                          type: string
                          nullable: true
                        tags:
                          description: The tags that an inbound or gateway listener must have. Only for `MeshSubset`, `MeshServiceSubset`
                            and `MeshGateway`.
                          type: object
                          additionalProperties:
                            type: string
                            nullable: true
                          nullable: true
                        mesh:
                          description: Must not be set. The target is always in the policy's own mesh.
                          type: string
                          nullable: true
                        proxyTypes:
                          description: The proxy types to select, `Sidecar` or `Gateway`; by default, both. Only for `Mesh`
                            and `MeshSubset`.
                          type: array
                          items:
                            type: string
                            nullable: true
                          nullable: true
                        namespace:
                          description: The Kubernetes namespace of the resource in `name`.
                          type: string
                          nullable: true
                        labels:
                          description: Selects all resources that have these labels. It cannot be combined with `name` or
                            `namespace`.
                          type: object
                          additionalProperties:
                            type: string
                            nullable: true
                          nullable: true
                        sectionName:
                          description: Selects a single service port or Dataplane inbound by its name, or by its number if
                            it has no name.
                          type: string
                          nullable: true
                      nullable: true
                    rules:
                      type: array
                      items:
                        description: A routing rule, which applies to all connections to the destination.
                        type: object
                        x-kubernetes-preserve-unknown-fields: true
                        properties:
                          default:
                            description: The destinations of the connections.
                            type: object
                            x-kubernetes-preserve-unknown-fields: true
                            properties:
                              backendRefs:
                                description: The destinations among which new connections are split by weight. At least one
                                  is required.
                                type: array
                                items:
                                  description: A destination to which a route sends traffic.
                                  type: object
                                  x-kubernetes-preserve-unknown-fields: true
                                  properties:
                                    kind:
                                      description: 'The kind of the destination: `MeshService`, `MeshServiceSubset`, `MeshExternalService`
                                        or `MeshMultiZoneService`. One of: Dataplane, Mesh, MeshExternalService, MeshGateway,
                                        MeshHTTPRoute, MeshMultiZoneService, MeshService, MeshServiceSubset, MeshSubset.'
                                      type: string
                                      nullable: true
                                    name:
                                      description: The name of the service.
                                      type: string
                                      nullable: true
                                    tags:
                                      description: The tags that the service's instances must have. Only for `MeshServiceSubset`.
                                      type: object
                                      additionalProperties:
                                        type: string
                                        nullable: true
                                      nullable: true
                                    mesh:
                                      description: Must not be set. The destination is always in the route's own mesh.
                                      type: string
                                      nullable: true
                                    proxyTypes:
                                      description: Must not be set for a destination.
                                      type: array
                                      items:
                                        type: string
                                        nullable: true
                                      nullable: true
                                    namespace:
                                      description: The Kubernetes namespace of the service in `name`.
                                      type: string
                                      nullable: true
                                    labels:
                                      description: Selects the service by its labels. It cannot be combined with `name` or
                                        `namespace`.
                                      type: object
                                      additionalProperties:
                                        type: string
                                        nullable: true
                                      nullable: true
                                    sectionName:
                                      description: The name of the service's port.
                                      type: string
                                      nullable: true
                                    weight:
                                      description: 'The destination''s share of the traffic, relative to the sum of all weights
                                        in the rule. Default: 1.'
                                      type: integer
                                      nullable: true
                                    port:
                                      description: The number of the service's port. A MeshMultiZoneService requires it.
                                      type: integer
                                      nullable: true
                                  nullable: true
                                nullable: true
                            nullable: true
                        nullable: true
                      nullable: true
                  nullable: true
                nullable: true
          status:
            description: What the control plane has observed. The condition Accepted says whether the resource is in effect.
            type: object
            x-kubernetes-preserve-unknown-fields: true
            default:
              observedGeneration: -1
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: meshtimeouts.kuma.io
  annotations:
    helm.sh/resource-policy: keep
    argocd.argoproj.io/sync-options: Delete=false,Prune=false,ServerSideApply=true
    kustomize.toolkit.fluxcd.io/prune: disabled
spec:
  group: kuma.io
  names:
    kind: MeshTimeout
    listKind: MeshTimeoutList
    plural: meshtimeouts
    singular: meshtimeout
    categories:
    - kuma
    shortNames:
    - mt
  scope: Namespaced
  versions:
  - name: v1alpha1
    served: true
    storage: true
    subresources:
      status: {}
    additionalPrinterColumns:
    - name: Mesh
      type: string
      jsonPath: .metadata.labels.kuma\.io/mesh
    - name: Role
      type: string
      jsonPath: .metadata.labels.kuma\.io/policy-role
    - name: TargetRef Kind
      type: string
      jsonPath: .spec.targetRef.kind
    - name: TargetRef Name
      type: string
      jsonPath: .spec.targetRef.name
      priority: 1
    - name: Accepted
      type: string
      jsonPath: .status.conditions[?(@.type=="Accepted")].status
    - name: Reason
      type: string
      jsonPath: .status.conditions[?(@.type=="Accepted")].reason
    - name: Message
      type: string
      jsonPath: .status.conditions[?(@.type=="Accepted")].message
      priority: 1
    - name: Age
      type: date
      jsonPath: .metadata.creationTimestamp
    schema:
      openAPIV3Schema:
        description: Timeouts of connections, requests and streams.
        type: object
        x-kubernetes-preserve-unknown-fields: true
        properties:
          apiVersion:
            type: string
          kind:
            type: string
          metadata:
            type: object
          spec:
            description: The timeouts of the selected proxies.
            type: object
            x-kubernetes-preserve-unknown-fields: true
            properties:
              targetRef:
                description: The proxies that the policy configures. By default, all proxies of the mesh.
                type: object
                x-kubernetes-preserve-unknown-fields: true
                properties:
                  kind:
                    description: 'The kind of the target. `Mesh` selects everything. Each policy supports only some of the
                      kinds. One of: Dataplane, Mesh, MeshExternalService, MeshGateway, MeshHTTPRoute, MeshMultiZoneService,
                      MeshService, MeshServiceSubset, MeshSubset.'
                    type: string
                    nullable: true
                  name:
                    description: The name of the resource or service to select.
                    type: string
                    nullable: true
                  tags:
                    description: The tags that an inbound or gateway listener must have. Only for `MeshSubset`, `MeshServiceSubset`
                      and `MeshGateway`.
                    type: object
                    additionalProperties:
                      type: string
                      nullable: true
                    nullable: true
                  mesh:
                    description: Must not be set. The target is always in the policy's own mesh.
                    type: string
                    nullable: true
                  proxyTypes:
                    description: The proxy types to select, `Sidecar` or `Gateway`; by default, both. Only for `Mesh` and
                      `MeshSubset`.
                    type: array
                    items:
                      type: string
                      nullable: true
                    nullable: true
                  namespace:
                    description: The Kubernetes namespace of the resource in `name`.
                    type: string
                    nullable: true
                  labels:
                    description: Selects all resources that have these labels. It cannot be combined with `name` or `namespace`.
                    type: object
                    additionalProperties:
                      type: string
                      nullable: true
                    nullable: true
                  sectionName:
                    description: Selects a single service port or Dataplane inbound by its name, or by its number if it has
                      no name.
                    type: string
                    nullable: true
                nullable: true
              to:
                type: array
                items:
                  description: The timeouts for outbound traffic to a destination.
                  type: object
                  x-kubernetes-preserve-unknown-fields: true
                  properties:
                    targetRef:
                      description: 'The destination that the entry applies to, or `kind: Mesh` for all destinations.'
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                      properties:
                        kind:
                          description: 'The kind of the target. `Mesh` selects everything. Each policy supports only some
                            of the kinds. One of: Dataplane, Mesh, MeshExternalService, MeshGateway, MeshHTTPRoute, MeshMultiZoneService,
                            MeshService, MeshServiceSubset, MeshSubset.'
                          type: string
                          nullable: true
                        name:
                          description: The name of the resource or service to select.
                          type: string
                          nullable: true
                        tags:
                          description: The tags that an inbound or gateway listener must have. Only for `MeshSubset`, `MeshServiceSubset`
                            and `MeshGateway`.
                          type: object
                          additionalProperties:
                            type: string
                            nullable: true
                          nullable: true
                        mesh:
                          description: Must not be set. The target is always in the policy's own mesh.
                          type: string
                          nullable: true
                        proxyTypes:
                          description: The proxy types to select, `Sidecar` or `Gateway`; by default, both. Only for `Mesh`
                            and `MeshSubset`.
                          type: array
                          items:
                            type: string
                            nullable: true
                          nullable: true
                        namespace:
                          description: The Kubernetes namespace of the resource in `name`.
                          type: string
                          nullable: true
                        labels:
                          description: Selects all resources that have these labels. It cannot be combined with `name` or
                            `namespace`.
                          type: object
                          additionalProperties:
                            type: string
                            nullable: true
                          nullable: true
                        sectionName:
                          description: Selects a single service port or Dataplane inbound by its name, or by its number if
                            it has no name.
                          type: string
                          nullable: true
                      nullable: true
                    default:
                      description: The timeouts of connections and of HTTP requests. The defaults are for fields that none
                        of the applicable MeshTimeouts sets. The mesh's default policies may set other values. In a mesh of
                        Kuma 3.0, the defaults of inbounds are 10s and 2h.
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                      properties:
                        connectionTimeout:
                          description: The time in which a connection must be established. By default, 5s.
                          type: string
                          nullable: true
                        idleTimeout:
                          description: The time after which a connection without traffic is closed; `0s` disables it. By default,
                            1h, or 5m at the listeners of a builtin gateway. A proxy may close its own pooled HTTP connections
                            earlier.
                          type: string
                          nullable: true
                        http:
                          description: The timeouts of HTTP requests and connections. `0s` disables a timeout. The defaults
                            are for fields that none of the applicable MeshTimeouts sets. The mesh's default policies may
                            set other values. In a mesh of Kuma 3.0, inbounds have no `requestTimeout`, and a `streamIdleTimeout`
                            of 1h.
                          type: object
                          x-kubernetes-preserve-unknown-fields: true
                          properties:
                            requestTimeout:
                              description: The time allowed from the end of a request to the end of its response, including
                                all retries. By default, 15s.
                              type: string
                              nullable: true
                            streamIdleTimeout:
                              description: The time for which a request and its response may have no activity. By default,
                                30m, or 5s at the listeners of a builtin gateway.
                              type: string
                              nullable: true
                            maxStreamDuration:
                              description: The maximum total duration of a request and its response. By default, there is
                                no limit. Proxies do not apply it to the protocol `grpc`.
                              type: string
                              nullable: true
                            maxConnectionDuration:
                              description: The age at which a connection is drained and closed. It does not apply to the protocol
                                `grpc`. By default, there is no limit, but a connection to another zone takes new requests
                                for only 20 s.
                              type: string
                              nullable: true
                            requestHeadersTimeout:
                              description: The time in which all headers of a request must arrive. By default, there is no
                                limit, or 500ms at the listeners of a builtin gateway.
                              type: string
                              nullable: true
                          nullable: true
                      nullable: true
                  nullable: true
                nullable: true
              from:
                type: array
                items:
                  description: The timeouts for inbound traffic, in the deprecated form that `rules` replaces.
                  type: object
                  x-kubernetes-preserve-unknown-fields: true
                  properties:
                    targetRef:
                      description: 'Must be `kind: Mesh`, which stands for all clients.'
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                      properties:
                        kind:
                          description: 'The kind of the target. `Mesh` selects everything. Each policy supports only some
                            of the kinds. One of: Dataplane, Mesh, MeshExternalService, MeshGateway, MeshHTTPRoute, MeshMultiZoneService,
                            MeshService, MeshServiceSubset, MeshSubset.'
                          type: string
                          nullable: true
                        name:
                          description: The name of the resource or service to select.
                          type: string
                          nullable: true
                        tags:
                          description: The tags that an inbound or gateway listener must have. Only for `MeshSubset`, `MeshServiceSubset`
                            and `MeshGateway`.
                          type: object
                          additionalProperties:
                            type: string
                            nullable: true
                          nullable: true
                        mesh:
                          description: Must not be set. The target is always in the policy's own mesh.
                          type: string
                          nullable: true
                        proxyTypes:
                          description: The proxy types to select, `Sidecar` or `Gateway`; by default, both. Only for `Mesh`
                            and `MeshSubset`.
                          type: array
                          items:
                            type: string
                            nullable: true
                          nullable: true
                        namespace:
                          description: The Kubernetes namespace of the resource in `name`.
                          type: string
                          nullable: true
                        labels:
                          description: Selects all resources that have these labels. It cannot be combined with `name` or
                            `namespace`.
                          type: object
                          additionalProperties:
                            type: string
                            nullable: true
                          nullable: true
                        sectionName:
                          description: Selects a single service port or Dataplane inbound by its name, or by its number if
                            it has no name.
                          type: string
                          nullable: true
                      nullable: true
                    default:
                      description: The timeouts of connections and of HTTP requests. The defaults are for fields that none
                        of the applicable MeshTimeouts sets. The mesh's default policies may set other values. In a mesh of
                        Kuma 3.0, the defaults of inbounds are 10s and 2h.
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                      properties:
                        connectionTimeout:
                          description: The time in which a connection must be established. By default, 5s.
                          type: string
                          nullable: true
                        idleTimeout:
                          description: The time after which a connection without traffic is closed; `0s` disables it. By default,
                            1h, or 5m at the listeners of a builtin gateway. A proxy may close its own pooled HTTP connections
                            earlier.
                          type: string
                          nullable: true
                        http:
                          description: The timeouts of HTTP requests and connections. `0s` disables a timeout. The defaults
                            are for fields that none of the applicable MeshTimeouts sets. The mesh's default policies may
                            set other values. In a mesh of Kuma 3.0, inbounds have no `requestTimeout`, and a `streamIdleTimeout`
                            of 1h.
                          type: object
                          x-kubernetes-preserve-unknown-fields: true
                          properties:
                            requestTimeout:
                              description: The time allowed from the end of a request to the end of its response, including
                                all retries. By default, 15s.
                              type: string
                              nullable: true
                            streamIdleTimeout:
                              description: The time for which a request and its response may have no activity. By default,
                                30m, or 5s at the listeners of a builtin gateway.
                              type: string
                              nullable: true
                            maxStreamDuration:
                              description: The maximum total duration of a request and its response. By default, there is
                                no limit. Proxies do not apply it to the protocol `grpc`.
                              type: string
                              nullable: true
                            maxConnectionDuration:
                              description: The age at which a connection is drained and closed. It does not apply to the protocol
                                `grpc`. By default, there is no limit, but a connection to another zone takes new requests
                                for only 20 s.
                              type: string
                              nullable: true
                            requestHeadersTimeout:
                              description: The time in which all headers of a request must arrive. By default, there is no
                                limit, or 500ms at the listeners of a builtin gateway.
                              type: string
                              nullable: true
                          nullable: true
                      nullable: true
                  nullable: true
                nullable: true
              rules:
                type: array
                items:
                  description: The timeouts for inbound traffic. A rule that matches on `spiffeID` can only set `http.requestTimeout`
                    and `http.streamIdleTimeout`.
                  type: object
                  x-kubernetes-preserve-unknown-fields: true
                  properties:
                    matches:
                      description: The clients that the rule applies to; one of the entries must match. By default, all clients.
                      type: array
                      items:
                        description: A condition on inbound traffic. If both fields are set, both must match.
                        type: object
                        x-kubernetes-preserve-unknown-fields: true
                        properties:
                          spiffeID:
                            description: A condition on the SPIFFE ID in the client's certificate.
                            type: object
                            x-kubernetes-preserve-unknown-fields: true
                            properties:
                              type:
                                description: 'Whether the ID must equal `value` or begin with it. One of: Exact, Prefix.'
                                type: string
                                nullable: true
                              value:
                                description: A SPIFFE ID or a prefix of one, such as `spiffe://default.east.mesh.local/service/web`.
                                type: string
                                nullable: true
                            nullable: true
                          sni:
                            description: A condition on the server name (SNI) in the client's TLS handshake.
                            type: object
                            x-kubernetes-preserve-unknown-fields: true
                            properties:
                              type:
                                description: 'How the name is matched. Only exact matches are supported. One of: Exact.'
                                type: string
                                nullable: true
                              value:
                                description: The server name.
                                type: string
                                nullable: true
                            nullable: true
                        nullable: true
                      nullable: true
                    default:
                      description: The timeouts of connections and of HTTP requests. The defaults are for fields that none
                        of the applicable MeshTimeouts sets. The mesh's default policies may set other values. In a mesh of
                        Kuma 3.0, the defaults of inbounds are 10s and 2h.
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                      properties:
                        connectionTimeout:
                          description: The time in which a connection must be established. By default, 5s.
                          type: string
                          nullable: true
                        idleTimeout:
                          description: The time after which a connection without traffic is closed; `0s` disables it. By default,
                            1h, or 5m at the listeners of a builtin gateway. A proxy may close its own pooled HTTP connections
                            earlier.
                          type: string
                          nullable: true
                        http:
                          description: The timeouts of HTTP requests and connections. `0s` disables a timeout. The defaults
                            are for fields that none of the applicable MeshTimeouts sets. The mesh's default policies may
                            set other values. In a mesh of Kuma 3.0, inbounds have no `requestTimeout`, and a `streamIdleTimeout`
                            of 1h.
                          type: object
                          x-kubernetes-preserve-unknown-fields: true
                          properties:
                            requestTimeout:
                              description: The time allowed from the end of a request to the end of its response, including
                                all retries. By default, 15s.
                              type: string
                              nullable: true
                            streamIdleTimeout:
                              description: The time for which a request and its response may have no activity. By default,
                                30m, or 5s at the listeners of a builtin gateway.
                              type: string
                              nullable: true
                            maxStreamDuration:
                              description: The maximum total duration of a request and its response. By default, there is
                                no limit. Proxies do not apply it to the protocol `grpc`.
                              type: string
                              nullable: true
                            maxConnectionDuration:
                              description: The age at which a connection is drained and closed. It does not apply to the protocol
                                `grpc`. By default, there is no limit, but a connection to another zone takes new requests
                                for only 20 s.
                              type: string
                              nullable: true
                            requestHeadersTimeout:
                              description: The time in which all headers of a request must arrive. By default, there is no
                                limit, or 500ms at the listeners of a builtin gateway.
                              type: string
                              nullable: true
                          nullable: true
                      nullable: true
                  nullable: true
                nullable: true
          status:
            description: What the control plane has observed. The condition Accepted says whether the resource is in effect.
            type: object
            x-kubernetes-preserve-unknown-fields: true
            default:
              observedGeneration: -1
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: meshtlses.kuma.io
  annotations:
    helm.sh/resource-policy: keep
    argocd.argoproj.io/sync-options: Delete=false,Prune=false,ServerSideApply=true
    kustomize.toolkit.fluxcd.io/prune: disabled
spec:
  group: kuma.io
  names:
    kind: MeshTLS
    listKind: MeshTLSList
    plural: meshtlses
    singular: meshtls
    categories:
    - kuma
    shortNames:
    - mtls
  scope: Namespaced
  versions:
  - name: v1alpha1
    served: true
    storage: true
    subresources:
      status: {}
    additionalPrinterColumns:
    - name: Mesh
      type: string
      jsonPath: .metadata.labels.kuma\.io/mesh
    - name: Role
      type: string
      jsonPath: .metadata.labels.kuma\.io/policy-role
    - name: TargetRef Kind
      type: string
      jsonPath: .spec.targetRef.kind
    - name: TargetRef Name
      type: string
      jsonPath: .spec.targetRef.name
      priority: 1
    - name: Accepted
      type: string
      jsonPath: .status.conditions[?(@.type=="Accepted")].status
    - name: Reason
      type: string
      jsonPath: .status.conditions[?(@.type=="Accepted")].reason
    - name: Message
      type: string
      jsonPath: .status.conditions[?(@.type=="Accepted")].message
      priority: 1
    - name: Age
      type: date
      jsonPath: .metadata.creationTimestamp
    schema:
      openAPIV3Schema:
        description: Whether a proxy accepts plaintext traffic, and its TLS versions and ciphers.
        type: object
        x-kubernetes-preserve-unknown-fields: true
        properties:
          apiVersion:
            type: string
          kind:
            type: string
          metadata:
            type: object
          spec:
            description: The TLS settings of the selected proxies.
            type: object
            x-kubernetes-preserve-unknown-fields: true
            properties:
              targetRef:
                description: The proxies that the policy configures. By default, all proxies of the mesh.
                type: object
                x-kubernetes-preserve-unknown-fields: true
                properties:
                  kind:
                    description: 'The kind of the target. `Mesh` selects everything. Each policy supports only some of the
                      kinds. One of: Dataplane, Mesh, MeshExternalService, MeshGateway, MeshHTTPRoute, MeshMultiZoneService,
                      MeshService, MeshServiceSubset, MeshSubset.'
                    type: string
                    nullable: true
                  name:
                    description: The name of the resource or service to select.
                    type: string
                    nullable: true
                  tags:
                    description: The tags that an inbound or gateway listener must have. Only for `MeshSubset`, `MeshServiceSubset`
                      and `MeshGateway`.
                    type: object
                    additionalProperties:
                      type: string
                      nullable: true
                    nullable: true
                  mesh:
                    description: Must not be set. The target is always in the policy's own mesh.
                    type: string
                    nullable: true
                  proxyTypes:
                    description: The proxy types to select, `Sidecar` or `Gateway`; by default, both. Only for `Mesh` and
                      `MeshSubset`.
                    type: array
                    items:
                      type: string
                      nullable: true
                    nullable: true
                  namespace:
                    description: The Kubernetes namespace of the resource in `name`.
                    type: string
                    nullable: true
                  labels:
                    description: Selects all resources that have these labels. It cannot be combined with `name` or `namespace`.
                    type: object
                    additionalProperties:
                      type: string
                      nullable: true
                    nullable: true
                  sectionName:
                    description: Selects a single service port or Dataplane inbound by its name, or by its number if it has
                      no name.
                    type: string
                    nullable: true
                nullable: true
              from:
                type: array
                items:
                  description: The TLS settings for inbound traffic, in the deprecated form that `rules` replaces.
                  type: object
                  x-kubernetes-preserve-unknown-fields: true
                  properties:
                    targetRef:
                      description: 'Must be `kind: Mesh`, which stands for all clients.'
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                      properties:
                        kind:
                          description: 'The kind of the target. `Mesh` selects everything. Each policy supports only some
                            of the kinds. One of: Dataplane, Mesh, MeshExternalService, MeshGateway, MeshHTTPRoute, MeshMultiZoneService,
                            MeshService, MeshServiceSubset, MeshSubset.'
                          type: string
                          nullable: true
                        name:
                          description: The name of the resource or service to select.
                          type: string
                          nullable: true
                        tags:
                          description: The tags that an inbound or gateway listener must have. Only for `MeshSubset`, `MeshServiceSubset`
                            and `MeshGateway`.
                          type: object
                          additionalProperties:
                            type: string
                            nullable: true
                          nullable: true
                        mesh:
                          description: Must not be set. The target is always in the policy's own mesh.
                          type: string
                          nullable: true
                        proxyTypes:
                          description: The proxy types to select, `Sidecar` or `Gateway`; by default, both. Only for `Mesh`
                            and `MeshSubset`.
                          type: array
                          items:
                            type: string
                            nullable: true
                          nullable: true
                        namespace:
                          description: The Kubernetes namespace of the resource in `name`.
                          type: string
                          nullable: true
                        labels:
                          description: Selects all resources that have these labels. It cannot be combined with `name` or
                            `namespace`.
                          type: object
                          additionalProperties:
                            type: string
                            nullable: true
                          nullable: true
                        sectionName:
                          description: Selects a single service port or Dataplane inbound by its name, or by its number if
                            it has no name.
                          type: string
                          nullable: true
                      nullable: true
                    default:
                      description: The mTLS mode of inbounds, and the TLS versions and ciphers that a proxy uses in both directions.
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                      properties:
                        tlsVersion:
                          description: The range of TLS versions between proxies. It requires a top-level `targetRef` of the
                            kind `Mesh`.
                          type: object
                          x-kubernetes-preserve-unknown-fields: true
                          properties:
                            min:
                              description: 'The oldest allowed version. `TLSAuto` uses the proxy''s default. One of: TLS10,
                                TLS11, TLS12, TLS13, TLSAuto. Default: ''TLSAuto''.'
                              type: string
                              nullable: true
                            max:
                              description: 'The newest allowed version. `TLSAuto` uses the proxy''s default. One of: TLS10,
                                TLS11, TLS12, TLS13, TLSAuto. Default: ''TLSAuto''.'
                              type: string
                              nullable: true
                          nullable: true
                        tlsCiphers:
                          description: The allowed cipher suites for TLS 1.2, such as `ECDHE-RSA-AES128-GCM-SHA256`. They
                            require a top-level `targetRef` of the kind `Mesh`.
                          type: array
                          items:
                            type: string
                            nullable: true
                          nullable: true
                        mode:
                          description: 'Whether inbounds require mTLS (`Strict`) or also accept plaintext (`Permissive`).
                            By default, the `mode` of the Mesh''s enabled CA backend, or else `Strict`. One of: Permissive,
                            Strict.'
                          type: string
                          nullable: true
                      nullable: true
                  nullable: true
                nullable: true
              rules:
                type: array
                items:
                  description: The TLS settings for inbound traffic.
                  type: object
                  x-kubernetes-preserve-unknown-fields: true
                  properties:
                    default:
                      description: The mTLS mode of inbounds, and the TLS versions and ciphers that a proxy uses in both directions.
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                      properties:
                        tlsVersion:
                          description: The range of TLS versions between proxies. It requires a top-level `targetRef` of the
                            kind `Mesh`.
                          type: object
                          x-kubernetes-preserve-unknown-fields: true
                          properties:
                            min:
                              description: 'The oldest allowed version. `TLSAuto` uses the proxy''s default. One of: TLS10,
                                TLS11, TLS12, TLS13, TLSAuto. Default: ''TLSAuto''.'
                              type: string
                              nullable: true
                            max:
                              description: 'The newest allowed version. `TLSAuto` uses the proxy''s default. One of: TLS10,
                                TLS11, TLS12, TLS13, TLSAuto. Default: ''TLSAuto''.'
                              type: string
                              nullable: true
                          nullable: true
                        tlsCiphers:
                          description: The allowed cipher suites for TLS 1.2, such as `ECDHE-RSA-AES128-GCM-SHA256`. They
                            require a top-level `targetRef` of the kind `Mesh`.
                          type: array
                          items:
                            type: string
                            nullable: true
                          nullable: true
                        mode:
                          description: 'Whether inbounds require mTLS (`Strict`) or also accept plaintext (`Permissive`).
                            By default, the `mode` of the Mesh''s enabled CA backend, or else `Strict`. One of: Permissive,
                            Strict.'
                          type: string
                          nullable: true
                      nullable: true
                  nullable: true
                nullable: true
          status:
            description: What the control plane has observed. The condition Accepted says whether the resource is in effect.
            type: object
            x-kubernetes-preserve-unknown-fields: true
            default:
              observedGeneration: -1
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: meshtraces.kuma.io
  annotations:
    helm.sh/resource-policy: keep
    argocd.argoproj.io/sync-options: Delete=false,Prune=false,ServerSideApply=true
    kustomize.toolkit.fluxcd.io/prune: disabled
spec:
  group: kuma.io
  names:
    kind: MeshTrace
    listKind: MeshTraceList
    plural: meshtraces
    singular: meshtrace
    categories:
    - kuma
    shortNames:
    - mtr
  scope: Namespaced
  versions:
  - name: v1alpha1
    served: true
    storage: true
    subresources:
      status: {}
    additionalPrinterColumns:
    - name: Mesh
      type: string
      jsonPath: .metadata.labels.kuma\.io/mesh
    - name: Role
      type: string
      jsonPath: .metadata.labels.kuma\.io/policy-role
    - name: TargetRef Kind
      type: string
      jsonPath: .spec.targetRef.kind
    - name: TargetRef Name
      type: string
      jsonPath: .spec.targetRef.name
      priority: 1
    - name: Accepted
      type: string
      jsonPath: .status.conditions[?(@.type=="Accepted")].status
    - name: Reason
      type: string
      jsonPath: .status.conditions[?(@.type=="Accepted")].reason
    - name: Message
      type: string
      jsonPath: .status.conditions[?(@.type=="Accepted")].message
      priority: 1
    - name: Age
      type: date
      jsonPath: .metadata.creationTimestamp
    schema:
      openAPIV3Schema:
        description: Where proxies report the spans of requests.
        type: object
        x-kubernetes-preserve-unknown-fields: true
        properties:
          apiVersion:
            type: string
          kind:
            type: string
          metadata:
            type: object
          spec:
            description: Distributed tracing for the selected proxies.
            type: object
            x-kubernetes-preserve-unknown-fields: true
            properties:
              targetRef:
                description: The proxies that the policy configures. By default, all proxies of the mesh.
                type: object
                x-kubernetes-preserve-unknown-fields: true
                properties:
                  kind:
                    description: 'The kind of the target. `Mesh` selects everything. Each policy supports only some of the
                      kinds. One of: Dataplane, Mesh, MeshExternalService, MeshGateway, MeshHTTPRoute, MeshMultiZoneService,
                      MeshService, MeshServiceSubset, MeshSubset.'
                    type: string
                    nullable: true
                  name:
                    description: The name of the resource or service to select.
                    type: string
                    nullable: true
                  tags:
                    description: The tags that an inbound or gateway listener must have. Only for `MeshSubset`, `MeshServiceSubset`
                      and `MeshGateway`.
                    type: object
                    additionalProperties:
                      type: string
                      nullable: true
                    nullable: true
                  mesh:
                    description: Must not be set. The target is always in the policy's own mesh.
                    type: string
                    nullable: true
                  proxyTypes:
                    description: The proxy types to select, `Sidecar` or `Gateway`; by default, both. Only for `Mesh` and
                      `MeshSubset`.
                    type: array
                    items:
                      type: string
                      nullable: true
                    nullable: true
                  namespace:
                    description: The Kubernetes namespace of the resource in `name`.
                    type: string
                    nullable: true
                  labels:
                    description: Selects all resources that have these labels. It cannot be combined with `name` or `namespace`.
                    type: object
                    additionalProperties:
                      type: string
                      nullable: true
                    nullable: true
                  sectionName:
                    description: Selects a single service port or Dataplane inbound by its name, or by its number if it has
                      no name.
                    type: string
                    nullable: true
                nullable: true
              default:
                description: The tracing settings.
                type: object
                x-kubernetes-preserve-unknown-fields: true
                properties:
                  backends:
                    description: The collector to which spans are sent; at most one. An empty list disables tracing.
                    type: array
                    items:
                      description: A collector to which spans are sent.
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                      properties:
                        type:
                          description: 'The type of collector. The field of the same name holds its settings. One of: Datadog,
                            OpenTelemetry, Zipkin.'
                          type: string
                          nullable: true
                        zipkin:
                          description: A Zipkin collector.
                          type: object
                          x-kubernetes-preserve-unknown-fields: true
                          properties:
                            url:
                              description: The URL to which spans are sent, such as `http://zipkin:9411/api/v2/spans`.
                              type: string
                              nullable: true
                            traceId128bit:
                              description: Whether new trace IDs have 128 bits instead of 64. By default, false.
                              type: boolean
                              nullable: true
                            apiVersion:
                              description: 'The encoding of spans: JSON or Protobuf. One of: httpJson, httpProto. Default:
                                ''httpJson''.'
                              type: string
                              nullable: true
                            sharedSpanContext:
                              description: 'Whether the client and server spans of a request share one span ID. Default: True.'
                              type: boolean
                              nullable: true
                          nullable: true
                        datadog:
                          description: A Datadog agent.
                          type: object
                          x-kubernetes-preserve-unknown-fields: true
                          properties:
                            url:
                              description: The agent's URL, as `http://host:port`.
                              type: string
                              nullable: true
                            splitService:
                              description: 'Whether the Datadog service name includes the direction and the destination, as
                                in `web_INBOUND` and `web_OUTBOUND_backend`. Default: False.'
                              type: boolean
                              nullable: true
                          nullable: true
                        openTelemetry:
                          description: An OpenTelemetry collector. Set exactly one of the fields.
                          type: object
                          x-kubernetes-preserve-unknown-fields: true
                          properties:
                            endpoint:
                              description: 'The collector''s OTLP/gRPC address, as `host:port`. Deprecated: use `backendRef`.
                                Default: ''''.'
                              type: string
                              nullable: true
                            backendRef:
                              description: A reference to a MeshOpenTelemetryBackend in the same mesh.
                              type: object
                              x-kubernetes-preserve-unknown-fields: true
                              properties:
                                kind:
                                  description: 'The kind of the referenced resource. One of: MeshOpenTelemetryBackend.'
                                  type: string
                                  nullable: true
                                labels:
                                  description: The labels that the resource must have. If several resources match, the first
                                    by name is used.
                                  type: object
                                  additionalProperties:
                                    type: string
                                    nullable: true
                                  nullable: true
                              nullable: true
                          nullable: true
                      nullable: true
                    nullable: true
                  sampling:
                    description: The percentages of requests to trace. Each is an integer or a decimal string, from 0 to 100.
                      A sampling decision that the caller has already made is kept.
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                    properties:
                      overall:
                        description: The upper limit on the percentage of traced requests, applied after `client` and `random`.
                          By default, 100.
                        x-kubernetes-preserve-unknown-fields: true
                        nullable: true
                      client:
                        description: The percentage to trace of the requests that have the header `x-client-trace-id`. By
                          default, 100.
                        x-kubernetes-preserve-unknown-fields: true
                        nullable: true
                      random:
                        description: The percentage to trace of all other requests. By default, 100.
                        x-kubernetes-preserve-unknown-fields: true
                        nullable: true
                    nullable: true
                  tags:
                    type: array
                    items:
                      description: A custom tag to add to each span. Set either `literal` or `header`.
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                      properties:
                        name:
                          description: The tag's name.
                          type: string
                          nullable: true
                        literal:
                          description: A fixed value for the tag.
                          type: string
                          nullable: true
                        header:
                          description: A request header that supplies the tag's value.
                          type: object
                          x-kubernetes-preserve-unknown-fields: true
                          properties:
                            name:
                              description: The header's name.
                              type: string
                              nullable: true
                            default:
                              description: The value to use if the request does not have the header.
                              type: string
                              nullable: true
                          nullable: true
                      nullable: true
                    nullable: true
                nullable: true
          status:
            description: What the control plane has observed. The condition Accepted says whether the resource is in effect.
            type: object
            x-kubernetes-preserve-unknown-fields: true
            properties:
              conditions:
                type: array
                items:
                  description: A condition that reports whether the policy's references to MeshOpenTelemetryBackends resolve.
                  type: object
                  x-kubernetes-preserve-unknown-fields: true
                  properties:
                    type:
                      description: The name of the condition, `BackendRefsResolved`.
                      x-kubernetes-preserve-unknown-fields: true
                    status:
                      description: 'Whether all references resolve. One of: False, True, Unknown.'
                      x-kubernetes-preserve-unknown-fields: true
                    reason:
                      description: A machine-readable word that explains the status, such as `UnresolvedBackendRefs`.
                      x-kubernetes-preserve-unknown-fields: true
                    message:
                      description: A human-readable explanation of the status.
                      x-kubernetes-preserve-unknown-fields: true
            default:
              observedGeneration: -1
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: meshtrafficpermissions.kuma.io
  annotations:
    helm.sh/resource-policy: keep
    argocd.argoproj.io/sync-options: Delete=false,Prune=false,ServerSideApply=true
    kustomize.toolkit.fluxcd.io/prune: disabled
spec:
  group: kuma.io
  names:
    kind: MeshTrafficPermission
    listKind: MeshTrafficPermissionList
    plural: meshtrafficpermissions
    singular: meshtrafficpermission
    categories:
    - kuma
    shortNames:
    - mtp
  scope: Namespaced
  versions:
  - name: v1alpha1
    served: true
    storage: true
    subresources:
      status: {}
    additionalPrinterColumns:
    - name: Mesh
      type: string
      jsonPath: .metadata.labels.kuma\.io/mesh
    - name: Role
      type: string
      jsonPath: .metadata.labels.kuma\.io/policy-role
    - name: TargetRef Kind
      type: string
      jsonPath: .spec.targetRef.kind
    - name: TargetRef Name
      type: string
      jsonPath: .spec.targetRef.name
      priority: 1
    - name: Accepted
      type: string
      jsonPath: .status.conditions[?(@.type=="Accepted")].status
    - name: Reason
      type: string
      jsonPath: .status.conditions[?(@.type=="Accepted")].reason
    - name: Message
      type: string
      jsonPath: .status.conditions[?(@.type=="Accepted")].message
      priority: 1
    - name: Age
      type: date
      jsonPath: .metadata.creationTimestamp
    schema:
      openAPIV3Schema:
        description: Which clients may send traffic to which proxies.
        type: object
        x-kubernetes-preserve-unknown-fields: true
        properties:
          apiVersion:
            type: string
          kind:
            type: string
          metadata:
            type: object
          spec:
            description: The clients that may connect to the selected proxies. It requires mTLS.
            type: object
            x-kubernetes-preserve-unknown-fields: true
            properties:
              targetRef:
                description: The proxies that the policy configures. By default, all proxies of the mesh.
                type: object
                x-kubernetes-preserve-unknown-fields: true
                properties:
                  kind:
                    description: 'The kind of the target. `Mesh` selects everything. Each policy supports only some of the
                      kinds. One of: Dataplane, Mesh, MeshExternalService, MeshGateway, MeshHTTPRoute, MeshMultiZoneService,
                      MeshService, MeshServiceSubset, MeshSubset.'
                    type: string
                    nullable: true
                  name:
                    description: The name of the resource or service to select.
                    type: string
                    nullable: true
                  tags:
                    description: The tags that an inbound or gateway listener must have. Only for `MeshSubset`, `MeshServiceSubset`
                      and `MeshGateway`.
                    type: object
                    additionalProperties:
                      type: string
                      nullable: true
                    nullable: true
                  mesh:
                    description: Must not be set. The target is always in the policy's own mesh.
                    type: string
                    nullable: true
                  proxyTypes:
                    description: The proxy types to select, `Sidecar` or `Gateway`; by default, both. Only for `Mesh` and
                      `MeshSubset`.
                    type: array
                    items:
                      type: string
                      nullable: true
                    nullable: true
                  namespace:
                    description: The Kubernetes namespace of the resource in `name`.
                    type: string
                    nullable: true
                  labels:
                    description: Selects all resources that have these labels. It cannot be combined with `name` or `namespace`.
                    type: object
                    additionalProperties:
                      type: string
                      nullable: true
                    nullable: true
                  sectionName:
                    description: Selects a single service port or Dataplane inbound by its name, or by its number if it has
                      no name.
                    type: string
                    nullable: true
                nullable: true
              from:
                type: array
                items:
                  description: A permission for clients that are selected by tags, in the deprecated form that `rules` replaces.
                  type: object
                  x-kubernetes-preserve-unknown-fields: true
                  properties:
                    targetRef:
                      description: 'The clients that the entry applies to, selected by service or tags; `kind: Mesh` for all
                        clients.'
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                      properties:
                        kind:
                          description: 'The kind of the target. `Mesh` selects everything. Each policy supports only some
                            of the kinds. One of: Dataplane, Mesh, MeshExternalService, MeshGateway, MeshHTTPRoute, MeshMultiZoneService,
                            MeshService, MeshServiceSubset, MeshSubset.'
                          type: string
                          nullable: true
                        name:
                          description: The name of the resource or service to select.
                          type: string
                          nullable: true
                        tags:
                          description: The tags that an inbound or gateway listener must have. Only for `MeshSubset`, `MeshServiceSubset`
                            and `MeshGateway`.
                          type: object
                          additionalProperties:
                            type: string
                            nullable: true
                          nullable: true
                        mesh:
                          description: Must not be set. The target is always in the policy's own mesh.
                          type: string
                          nullable: true
                        proxyTypes:
                          description: The proxy types to select, `Sidecar` or `Gateway`; by default, both. Only for `Mesh`
                            and `MeshSubset`.
                          type: array
                          items:
                            type: string
                            nullable: true
                          nullable: true
                        namespace:
                          description: The Kubernetes namespace of the resource in `name`.
                          type: string
                          nullable: true
                        labels:
                          description: Selects all resources that have these labels. It cannot be combined with `name` or
                            `namespace`.
                          type: object
                          additionalProperties:
                            type: string
                            nullable: true
                          nullable: true
                        sectionName:
                          description: Selects a single service port or Dataplane inbound by its name, or by its number if
                            it has no name.
                          type: string
                          nullable: true
                      nullable: true
                    default:
                      description: The decision about the selected clients' traffic.
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                      properties:
                        action:
                          description: 'Whether to allow or deny the traffic. `AllowWithShadowDeny` allows it, but counts
                            it in the statistics as traffic that `Deny` would reject. One of: Allow, AllowWithShadowDeny,
                            Deny.'
                          type: string
                          nullable: true
                      nullable: true
                  nullable: true
                nullable: true
              rules:
                type: array
                items:
                  description: A permission for clients that are selected by identity. The rules of all policies add up.
                  type: object
                  x-kubernetes-preserve-unknown-fields: true
                  properties:
                    default:
                      description: The clients to deny and to allow, by identity. A client that no policy lists is denied.
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                      properties:
                        deny:
                          description: The clients to deny, even if this or another policy allows them.
                          type: array
                          items:
                            description: A condition on inbound traffic. If both fields are set, both must match.
                            type: object
                            x-kubernetes-preserve-unknown-fields: true
                            properties:
                              spiffeID:
                                description: A condition on the SPIFFE ID in the client's certificate.
                                type: object
                                x-kubernetes-preserve-unknown-fields: true
                                properties:
                                  type:
                                    description: 'Whether the ID must equal `value` or begin with it. One of: Exact, Prefix.'
                                    type: string
                                    nullable: true
                                  value:
                                    description: A SPIFFE ID or a prefix of one, such as `spiffe://default.east.mesh.local/service/web`.
                                    type: string
                                    nullable: true
                                nullable: true
                              sni:
                                description: A condition on the server name (SNI) in the client's TLS handshake.
                                type: object
                                x-kubernetes-preserve-unknown-fields: true
                                properties:
                                  type:
                                    description: 'How the name is matched. Only exact matches are supported. One of: Exact.'
                                    type: string
                                    nullable: true
                                  value:
                                    description: The server name.
                                    type: string
                                    nullable: true
                                nullable: true
                            nullable: true
                          nullable: true
                        allowWithShadowDeny:
                          description: The clients to allow, but to count in the statistics as if they were denied. Use it
                            to try out a denial.
                          type: array
                          items:
                            description: A condition on inbound traffic. If both fields are set, both must match.
                            type: object
                            x-kubernetes-preserve-unknown-fields: true
                            properties:
                              spiffeID:
                                description: A condition on the SPIFFE ID in the client's certificate.
                                type: object
                                x-kubernetes-preserve-unknown-fields: true
                                properties:
                                  type:
                                    description: 'Whether the ID must equal `value` or begin with it. One of: Exact, Prefix.'
                                    type: string
                                    nullable: true
                                  value:
                                    description: A SPIFFE ID or a prefix of one, such as `spiffe://default.east.mesh.local/service/web`.
                                    type: string
                                    nullable: true
                                nullable: true
                              sni:
                                description: A condition on the server name (SNI) in the client's TLS handshake.
                                type: object
                                x-kubernetes-preserve-unknown-fields: true
                                properties:
                                  type:
                                    description: 'How the name is matched. Only exact matches are supported. One of: Exact.'
                                    type: string
                                    nullable: true
                                  value:
                                    description: The server name.
                                    type: string
                                    nullable: true
                                nullable: true
                            nullable: true
                          nullable: true
                        allow:
                          description: The clients to allow, unless a `deny` list matches them.
                          type: array
                          items:
                            description: A condition on inbound traffic. If both fields are set, both must match.
                            type: object
                            x-kubernetes-preserve-unknown-fields: true
                            properties:
                              spiffeID:
                                description: A condition on the SPIFFE ID in the client's certificate.
                                type: object
                                x-kubernetes-preserve-unknown-fields: true
                                properties:
                                  type:
                                    description: 'Whether the ID must equal `value` or begin with it. One of: Exact, Prefix.'
                                    type: string
                                    nullable: true
                                  value:
                                    description: A SPIFFE ID or a prefix of one, such as `spiffe://default.east.mesh.local/service/web`.
                                    type: string
                                    nullable: true
                                nullable: true
                              sni:
                                description: A condition on the server name (SNI) in the client's TLS handshake.
                                type: object
                                x-kubernetes-preserve-unknown-fields: true
                                properties:
                                  type:
                                    description: 'How the name is matched. Only exact matches are supported. One of: Exact.'
                                    type: string
                                    nullable: true
                                  value:
                                    description: The server name.
                                    type: string
                                    nullable: true
                                nullable: true
                            nullable: true
                          nullable: true
                      nullable: true
                  nullable: true
                nullable: true
          status:
            description: What the control plane has observed. The condition Accepted says whether the resource is in effect.
            type: object
            x-kubernetes-preserve-unknown-fields: true
            default:
              observedGeneration: -1
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: meshtrusts.kuma.io
  annotations:
    helm.sh/resource-policy: keep
    argocd.argoproj.io/sync-options: Delete=false,Prune=false,ServerSideApply=true
    kustomize.toolkit.fluxcd.io/prune: disabled
spec:
  group: kuma.io
  names:
    kind: MeshTrust
    listKind: MeshTrustList
    plural: meshtrusts
    singular: meshtrust
    categories:
    - kuma
    shortNames:
    - mtrust
  scope: Namespaced
  versions:
  - name: v1alpha1
    served: true
    storage: true
    subresources:
      status: {}
    additionalPrinterColumns:
    - name: Mesh
      type: string
      jsonPath: .metadata.labels.kuma\.io/mesh
    - name: Accepted
      type: string
      jsonPath: .status.conditions[?(@.type=="Accepted")].status
    - name: Reason
      type: string
      jsonPath: .status.conditions[?(@.type=="Accepted")].reason
    - name: Message
      type: string
      jsonPath: .status.conditions[?(@.type=="Accepted")].message
      priority: 1
    - name: Age
      type: date
      jsonPath: .metadata.creationTimestamp
    schema:
      openAPIV3Schema:
        type: object
        x-kubernetes-preserve-unknown-fields: true
        properties:
          apiVersion:
            type: string
          kind:
            type: string
          metadata:
            type: object
          spec:
            description: The CA certificates that the mesh's proxies trust for one SPIFFE trust domain.
            type: object
            x-kubernetes-preserve-unknown-fields: true
            properties:
              origin:
                description: The MeshIdentity for which the MeshTrust was generated.
                type: object
                x-kubernetes-preserve-unknown-fields: true
                properties:
                  kri:
                    description: The KRI (Kuma resource identifier) of the MeshIdentity.
                    type: string
                    nullable: true
                nullable: true
              trustDomain:
                description: 'The trust domain: the part of a SPIFFE ID between `spiffe://` and the path.'
                type: string
                nullable: true
              caBundles:
                type: array
                items:
                  description: A set of trusted CA certificates.
                  type: object
                  x-kubernetes-preserve-unknown-fields: true
                  properties:
                    type:
                      description: 'The format of the certificates. Only `Pem` is supported. One of: Pem.'
                      type: string
                      nullable: true
                    pem:
                      description: CA certificates in PEM format.
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                      properties:
                        value:
                          description: One or more PEM-encoded certificates.
                          type: string
                          nullable: true
                      nullable: true
                  nullable: true
                nullable: true
          status:
            description: What the control plane has observed. The condition Accepted says whether the resource is in effect.
            type: object
            x-kubernetes-preserve-unknown-fields: true
            properties:
              origin:
                description: The MeshIdentity for which the MeshTrust was generated.
                type: object
                x-kubernetes-preserve-unknown-fields: true
                properties:
                  kri:
                    description: The KRI (Kuma resource identifier) of the MeshIdentity.
                    x-kubernetes-preserve-unknown-fields: true
            default:
              observedGeneration: -1
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: meshzoneaddresses.kuma.io
  annotations:
    helm.sh/resource-policy: keep
    argocd.argoproj.io/sync-options: Delete=false,Prune=false,ServerSideApply=true
    kustomize.toolkit.fluxcd.io/prune: disabled
spec:
  group: kuma.io
  names:
    kind: MeshZoneAddress
    listKind: MeshZoneAddressList
    plural: meshzoneaddresses
    singular: meshzoneaddress
    categories:
    - kuma
    shortNames:
    - mza
  scope: Namespaced
  versions:
  - name: v1alpha1
    served: true
    storage: true
    subresources:
      status: {}
    additionalPrinterColumns:
    - name: Mesh
      type: string
      jsonPath: .metadata.labels.kuma\.io/mesh
    - name: Accepted
      type: string
      jsonPath: .status.conditions[?(@.type=="Accepted")].status
    - name: Reason
      type: string
      jsonPath: .status.conditions[?(@.type=="Accepted")].reason
    - name: Message
      type: string
      jsonPath: .status.conditions[?(@.type=="Accepted")].message
      priority: 1
    - name: Age
      type: date
      jsonPath: .metadata.creationTimestamp
    schema:
      openAPIV3Schema:
        type: object
        x-kubernetes-preserve-unknown-fields: true
        properties:
          apiVersion:
            type: string
          kind:
            type: string
          metadata:
            type: object
          spec:
            description: The public address of a zone's ingress for one mesh, at which other zones reach the zone's services.
            type: object
            x-kubernetes-preserve-unknown-fields: true
            properties:
              address:
                description: The IP address or DNS name that other zones connect to.
                type: string
                nullable: true
              port:
                description: The port that other zones connect to.
                type: integer
                nullable: true
          status:
            description: What the control plane has observed. The condition Accepted says whether the resource is in effect.
            type: object
            x-kubernetes-preserve-unknown-fields: true
            default:
              observedGeneration: -1
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: workloads.kuma.io
  annotations:
    helm.sh/resource-policy: keep
    argocd.argoproj.io/sync-options: Delete=false,Prune=false,ServerSideApply=true
    kustomize.toolkit.fluxcd.io/prune: disabled
spec:
  group: kuma.io
  names:
    kind: Workload
    listKind: WorkloadList
    plural: workloads
    singular: workload
    categories:
    - kuma
    shortNames:
    - wl
  scope: Namespaced
  versions:
  - name: v1alpha1
    served: true
    storage: true
    subresources:
      status: {}
    additionalPrinterColumns:
    - name: Mesh
      type: string
      jsonPath: .metadata.labels.kuma\.io/mesh
    - name: Accepted
      type: string
      jsonPath: .status.conditions[?(@.type=="Accepted")].status
    - name: Reason
      type: string
      jsonPath: .status.conditions[?(@.type=="Accepted")].reason
    - name: Message
      type: string
      jsonPath: .status.conditions[?(@.type=="Accepted")].message
      priority: 1
    - name: Age
      type: date
      jsonPath: .metadata.creationTimestamp
    schema:
      openAPIV3Schema:
        type: object
        x-kubernetes-preserve-unknown-fields: true
        properties:
          apiVersion:
            type: string
          kind:
            type: string
          metadata:
            type: object
          spec:
            description: 'A workload: the Dataplanes that share a `kuma.io/workload` label. Its spec is empty; it only has
              a status.'
            type: object
            x-kubernetes-preserve-unknown-fields: true
          status:
            description: What the control plane has observed. The condition Accepted says whether the resource is in effect.
            type: object
            x-kubernetes-preserve-unknown-fields: true
            properties:
              dataplaneProxies:
                description: The numbers of the workload's proxies.
                type: object
                x-kubernetes-preserve-unknown-fields: true
                properties:
                  connected:
                    description: 'The number of proxies that are connected to the control plane. Default: 0.'
                    x-kubernetes-preserve-unknown-fields: true
                  healthy:
                    description: 'The number of proxies that are ready for traffic, and not known to be disconnected. Default:
                      0.'
                    x-kubernetes-preserve-unknown-fields: true
                  total:
                    description: 'The number of all proxies of the workload. Default: 0.'
                    x-kubernetes-preserve-unknown-fields: true
            default:
              observedGeneration: -1
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: zones.kuma.io
  annotations:
    helm.sh/resource-policy: keep
    argocd.argoproj.io/sync-options: Delete=false,Prune=false,ServerSideApply=true
    kustomize.toolkit.fluxcd.io/prune: disabled
spec:
  group: kuma.io
  names:
    kind: Zone
    listKind: ZoneList
    plural: zones
    singular: zone
    categories:
    - kuma
    shortNames:
    - z
  scope: Cluster
  versions:
  - name: v1alpha1
    served: true
    storage: true
    subresources:
      status: {}
    additionalPrinterColumns:
    - name: Accepted
      type: string
      jsonPath: .status.conditions[?(@.type=="Accepted")].status
    - name: Reason
      type: string
      jsonPath: .status.conditions[?(@.type=="Accepted")].reason
    - name: Message
      type: string
      jsonPath: .status.conditions[?(@.type=="Accepted")].message
      priority: 1
    - name: Age
      type: date
      jsonPath: .metadata.creationTimestamp
    schema:
      openAPIV3Schema:
        type: object
        x-kubernetes-preserve-unknown-fields: true
        properties:
          apiVersion:
            type: string
          kind:
            type: string
          metadata:
            type: object
          spec:
            description: A zone of a multi-zone deployment, as registered on the global control plane.
            type: object
            x-kubernetes-preserve-unknown-fields: true
            properties:
              enabled:
                description: Whether the zone's services are offered to the other zones. By default, true.
                x-kubernetes-preserve-unknown-fields: true
                nullable: true
          status:
            description: What the control plane has observed. The condition Accepted says whether the resource is in effect.
            type: object
            x-kubernetes-preserve-unknown-fields: true
            default:
              observedGeneration: -1
