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
            description: Gives roles to users and groups.
            type: object
            x-kubernetes-preserve-unknown-fields: true
            properties:
              subjects:
                type: array
                items:
                  description: A user, or all members of a group.
                  type: object
                  x-kubernetes-preserve-unknown-fields: true
                  properties:
                    type:
                      description: 'which of the two. One of: Group, User.'
                      x-kubernetes-preserve-unknown-fields: true
                    name:
                      description: as in tokens.
                      x-kubernetes-preserve-unknown-fields: true
              roles:
                description: names of AccessRoles.
                type: array
                items:
                  x-kubernetes-preserve-unknown-fields: true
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
            description: A set of rights, which AccessRoleBindings give to users and groups.
            type: object
            x-kubernetes-preserve-unknown-fields: true
            properties:
              rules:
                type: array
                items:
                  description: 'Grants `access` to resources of `types` (empty: all) called `names` (empty: all), in `mesh`
                    (empty: anywhere, `*`: in any mesh), when one of the qualifiers is met.'
                  type: object
                  x-kubernetes-preserve-unknown-fields: true
                  properties:
                    access:
                      description: the allowed operations.
                      type: array
                      items:
                        description: 'One of: CREATE, DELETE, GENERATE_DATAPLANE_TOKEN, GENERATE_USER_TOKEN, GENERATE_ZONE_CP_TOKEN,
                          GENERATE_ZONE_TOKEN, TAP, UPDATE, VIEW_CLUSTERS, VIEW_CONFIG_DUMP, VIEW_CONTROL_PLANE_METADATA,
                          VIEW_STATS.'
                        x-kubernetes-preserve-unknown-fields: true
                    types:
                      description: kinds of resources.
                      type: array
                      items:
                        x-kubernetes-preserve-unknown-fields: true
                    names:
                      description: only resources with these names.
                      type: array
                      items:
                        x-kubernetes-preserve-unknown-fields: true
                    mesh:
                      description: only those of this mesh.
                      x-kubernetes-preserve-unknown-fields: true
                    when:
                      type: array
                      items:
                        description: A condition on the contents of a resource. Absent fields match anything.
                        type: object
                        x-kubernetes-preserve-unknown-fields: true
                        properties:
                          targetRef:
                            description: An allowed targetRef; absent fields match any value.
                            type: object
                            x-kubernetes-preserve-unknown-fields: true
                            properties:
                              kind:
                                description: 'what the targetRef must have in this field. One of: Dataplane, Mesh, MeshExternalService,
                                  MeshGateway, MeshHTTPRoute, MeshMultiZoneService, MeshService, MeshServiceSubset, MeshSubset.'
                                x-kubernetes-preserve-unknown-fields: true
                              name:
                                description: what the targetRef must have in this field.
                                x-kubernetes-preserve-unknown-fields: true
                              namespace:
                                description: what the targetRef must have in this field.
                                x-kubernetes-preserve-unknown-fields: true
                              labels:
                                description: what the targetRef must have in this field.
                                type: object
                                additionalProperties:
                                  x-kubernetes-preserve-unknown-fields: true
                              sectionName:
                                description: what the targetRef must have in this field.
                                x-kubernetes-preserve-unknown-fields: true
                              tags:
                                description: what the targetRef must have in this field.
                                type: object
                                additionalProperties:
                                  x-kubernetes-preserve-unknown-fields: true
                          to:
                            description: One entry of `to` or `from`.
                            type: object
                            x-kubernetes-preserve-unknown-fields: true
                            properties:
                              targetRef:
                                description: An allowed targetRef; absent fields match any value.
                                type: object
                                x-kubernetes-preserve-unknown-fields: true
                                properties:
                                  kind:
                                    description: 'what the targetRef must have in this field. One of: Dataplane, Mesh, MeshExternalService,
                                      MeshGateway, MeshHTTPRoute, MeshMultiZoneService, MeshService, MeshServiceSubset, MeshSubset.'
                                    x-kubernetes-preserve-unknown-fields: true
                                  name:
                                    description: what the targetRef must have in this field.
                                    x-kubernetes-preserve-unknown-fields: true
                                  namespace:
                                    description: what the targetRef must have in this field.
                                    x-kubernetes-preserve-unknown-fields: true
                                  labels:
                                    description: what the targetRef must have in this field.
                                    type: object
                                    additionalProperties:
                                      x-kubernetes-preserve-unknown-fields: true
                                  sectionName:
                                    description: what the targetRef must have in this field.
                                    x-kubernetes-preserve-unknown-fields: true
                                  tags:
                                    description: what the targetRef must have in this field.
                                    type: object
                                    additionalProperties:
                                      x-kubernetes-preserve-unknown-fields: true
                          from:
                            description: One entry of `to` or `from`.
                            type: object
                            x-kubernetes-preserve-unknown-fields: true
                            properties:
                              targetRef:
                                description: An allowed targetRef; absent fields match any value.
                                type: object
                                x-kubernetes-preserve-unknown-fields: true
                                properties:
                                  kind:
                                    description: 'what the targetRef must have in this field. One of: Dataplane, Mesh, MeshExternalService,
                                      MeshGateway, MeshHTTPRoute, MeshMultiZoneService, MeshService, MeshServiceSubset, MeshSubset.'
                                    x-kubernetes-preserve-unknown-fields: true
                                  name:
                                    description: what the targetRef must have in this field.
                                    x-kubernetes-preserve-unknown-fields: true
                                  namespace:
                                    description: what the targetRef must have in this field.
                                    x-kubernetes-preserve-unknown-fields: true
                                  labels:
                                    description: what the targetRef must have in this field.
                                    type: object
                                    additionalProperties:
                                      x-kubernetes-preserve-unknown-fields: true
                                  sectionName:
                                    description: what the targetRef must have in this field.
                                    x-kubernetes-preserve-unknown-fields: true
                                  tags:
                                    description: what the targetRef must have in this field.
                                    type: object
                                    additionalProperties:
                                      x-kubernetes-preserve-unknown-fields: true
                          sources:
                            description: Required tags; `*` in a value matches any text.
                            type: object
                            x-kubernetes-preserve-unknown-fields: true
                            properties:
                              match:
                                description: their names and values.
                                type: object
                                additionalProperties:
                                  x-kubernetes-preserve-unknown-fields: true
                          destinations:
                            description: Required tags; `*` in a value matches any text.
                            type: object
                            x-kubernetes-preserve-unknown-fields: true
                            properties:
                              match:
                                description: their names and values.
                                type: object
                                additionalProperties:
                                  x-kubernetes-preserve-unknown-fields: true
                          selectors:
                            description: Required tags; `*` in a value matches any text.
                            type: object
                            x-kubernetes-preserve-unknown-fields: true
                            properties:
                              match:
                                description: their names and values.
                                type: object
                                additionalProperties:
                                  x-kubernetes-preserve-unknown-fields: true
                          dpToken:
                            description: The proxy tokens that may be generated.
                            type: object
                            x-kubernetes-preserve-unknown-fields: true
                            properties:
                              tags:
                                type: array
                                items:
                                  description: A tag to which the token must be limited.
                                  type: object
                                  x-kubernetes-preserve-unknown-fields: true
                                  properties:
                                    name:
                                      description: of the tag.
                                      x-kubernetes-preserve-unknown-fields: true
                                    value:
                                      description: of the tag.
                                      x-kubernetes-preserve-unknown-fields: true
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
            description: Gives each selected destination the host name that results from its template.
            type: object
            x-kubernetes-preserve-unknown-fields: true
            properties:
              selector:
                description: The kind of destination that the generator selects; exactly one must be set.
                type: object
                x-kubernetes-preserve-unknown-fields: true
                properties:
                  meshService:
                    description: Selects resources that have all of the labels; an empty mapping selects everything.
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                    properties:
                      matchLabels:
                        description: their names and values.
                        type: object
                        additionalProperties:
                          type: string
                  meshExternalService:
                    description: Selects resources that have all of the labels; an empty mapping selects everything.
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                    properties:
                      matchLabels:
                        description: their names and values.
                        type: object
                        additionalProperties:
                          type: string
                  meshMultiZoneService:
                    description: Selects resources that have all of the labels; an empty mapping selects everything.
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                    properties:
                      matchLabels:
                        description: their names and values.
                        type: object
                        additionalProperties:
                          type: string
              template:
                description: such as `{{ .DisplayName }}.svc.mesh.local`.
                type: string
              extension:
                type: object
                x-kubernetes-preserve-unknown-fields: true
                properties:
                  type:
                    description: the name of the extension.
                    type: string
                  config:
                    description: its settings.
                    x-kubernetes-preserve-unknown-fields: true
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
            description: Access logs of the selected proxies.
            type: object
            x-kubernetes-preserve-unknown-fields: true
            properties:
              targetRef:
                description: Selects proxies (top level), destinations (`to`) or sources (`from`).
                type: object
                x-kubernetes-preserve-unknown-fields: true
                properties:
                  kind:
                    description: 'what is selected; `Mesh` for all. One of: Dataplane, Mesh, MeshExternalService, MeshGateway,
                      MeshHTTPRoute, MeshMultiZoneService, MeshService, MeshServiceSubset, MeshSubset.'
                    type: string
                  name:
                    description: of one resource or service.
                    type: string
                  tags:
                    description: that inbounds or listeners must have.
                    type: object
                    additionalProperties:
                      type: string
                  mesh:
                    description: of the target.
                    type: string
                  proxyTypes:
                    description: only `Sidecar`, or only `Gateway`.
                    type: array
                    items:
                      type: string
                  namespace:
                    description: on Kubernetes.
                    type: string
                  labels:
                    description: selects all that have them, instead of `name`.
                    type: object
                    additionalProperties:
                      type: string
                  sectionName:
                    description: only the port or inbound with this name.
                    type: string
              to:
                type: array
                items:
                  description: Logs of traffic to one destination.
                  type: object
                  x-kubernetes-preserve-unknown-fields: true
                  properties:
                    targetRef:
                      description: Selects proxies (top level), destinations (`to`) or sources (`from`).
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                      properties:
                        kind:
                          description: 'what is selected; `Mesh` for all. One of: Dataplane, Mesh, MeshExternalService, MeshGateway,
                            MeshHTTPRoute, MeshMultiZoneService, MeshService, MeshServiceSubset, MeshSubset.'
                          type: string
                        name:
                          description: of one resource or service.
                          type: string
                        tags:
                          description: that inbounds or listeners must have.
                          type: object
                          additionalProperties:
                            type: string
                        mesh:
                          description: of the target.
                          type: string
                        proxyTypes:
                          description: only `Sidecar`, or only `Gateway`.
                          type: array
                          items:
                            type: string
                        namespace:
                          description: on Kubernetes.
                          type: string
                        labels:
                          description: selects all that have them, instead of `name`.
                          type: object
                          additionalProperties:
                            type: string
                        sectionName:
                          description: only the port or inbound with this name.
                          type: string
                    default:
                      description: The destinations of logs; an empty list disables logging.
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                      properties:
                        backends:
                          type: array
                          items:
                            description: One destination of logs; `type` determines which field is used.
                            type: object
                            x-kubernetes-preserve-unknown-fields: true
                            properties:
                              type:
                                description: 'the field that applies. One of: File, OpenTelemetry, Tcp.'
                                type: string
                              tcp:
                                description: A log collector that is reached over TCP.
                                type: object
                                x-kubernetes-preserve-unknown-fields: true
                                properties:
                                  format:
                                    description: The format of a log line; `type` determines which field is used.
                                    type: object
                                    x-kubernetes-preserve-unknown-fields: true
                                    properties:
                                      type:
                                        description: 'text or JSON. One of: Json, Plain.'
                                        type: string
                                      plain:
                                        description: text with variables such as `%START_TIME%`.
                                        type: string
                                      json:
                                        type: array
                                        items:
                                          description: One field of a JSON log line.
                                          type: object
                                          x-kubernetes-preserve-unknown-fields: true
                                          properties:
                                            key:
                                              description: its name.
                                              type: string
                                            value:
                                              description: text with variables such as `%START_TIME%`.
                                              type: string
                                      omitEmptyValues:
                                        description: 'instead of writing `-` or null. Default: False.'
                                        type: boolean
                                  address:
                                    description: '`HOST:PORT`.'
                                    type: string
                              file:
                                description: A file on the proxy's machine.
                                type: object
                                x-kubernetes-preserve-unknown-fields: true
                                properties:
                                  format:
                                    description: The format of a log line; `type` determines which field is used.
                                    type: object
                                    x-kubernetes-preserve-unknown-fields: true
                                    properties:
                                      type:
                                        description: 'text or JSON. One of: Json, Plain.'
                                        type: string
                                      plain:
                                        description: text with variables such as `%START_TIME%`.
                                        type: string
                                      json:
                                        type: array
                                        items:
                                          description: One field of a JSON log line.
                                          type: object
                                          x-kubernetes-preserve-unknown-fields: true
                                          properties:
                                            key:
                                              description: its name.
                                              type: string
                                            value:
                                              description: text with variables such as `%START_TIME%`.
                                              type: string
                                      omitEmptyValues:
                                        description: 'instead of writing `-` or null. Default: False.'
                                        type: boolean
                                  path:
                                    description: such as `/dev/stdout`.
                                    type: string
                              openTelemetry:
                                description: An OpenTelemetry collector.
                                type: object
                                x-kubernetes-preserve-unknown-fields: true
                                properties:
                                  attributes:
                                    type: array
                                    items:
                                      description: An attribute of log records.
                                      type: object
                                      x-kubernetes-preserve-unknown-fields: true
                                      properties:
                                        key:
                                          description: its name.
                                          type: string
                                        value:
                                          description: text with variables such as `%START_TIME%`.
                                          type: string
                                  body:
                                    description: of each record.
                                    x-kubernetes-preserve-unknown-fields: true
                                  endpoint:
                                    description: 'its address, instead of `backendRef`. Default: ''''.'
                                    type: string
                                  backendRef:
                                    description: Names a MeshOpenTelemetryBackend by its labels.
                                    type: object
                                    x-kubernetes-preserve-unknown-fields: true
                                    properties:
                                      kind:
                                        description: 'of the resource. One of: MeshOpenTelemetryBackend.'
                                        type: string
                                      labels:
                                        description: of the resource.
                                        type: object
                                        additionalProperties:
                                          type: string
              from:
                type: array
                items:
                  description: Logs of inbound traffic.
                  type: object
                  x-kubernetes-preserve-unknown-fields: true
                  properties:
                    targetRef:
                      description: Selects proxies (top level), destinations (`to`) or sources (`from`).
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                      properties:
                        kind:
                          description: 'what is selected; `Mesh` for all. One of: Dataplane, Mesh, MeshExternalService, MeshGateway,
                            MeshHTTPRoute, MeshMultiZoneService, MeshService, MeshServiceSubset, MeshSubset.'
                          type: string
                        name:
                          description: of one resource or service.
                          type: string
                        tags:
                          description: that inbounds or listeners must have.
                          type: object
                          additionalProperties:
                            type: string
                        mesh:
                          description: of the target.
                          type: string
                        proxyTypes:
                          description: only `Sidecar`, or only `Gateway`.
                          type: array
                          items:
                            type: string
                        namespace:
                          description: on Kubernetes.
                          type: string
                        labels:
                          description: selects all that have them, instead of `name`.
                          type: object
                          additionalProperties:
                            type: string
                        sectionName:
                          description: only the port or inbound with this name.
                          type: string
                    default:
                      description: The destinations of logs; an empty list disables logging.
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                      properties:
                        backends:
                          type: array
                          items:
                            description: One destination of logs; `type` determines which field is used.
                            type: object
                            x-kubernetes-preserve-unknown-fields: true
                            properties:
                              type:
                                description: 'the field that applies. One of: File, OpenTelemetry, Tcp.'
                                type: string
                              tcp:
                                description: A log collector that is reached over TCP.
                                type: object
                                x-kubernetes-preserve-unknown-fields: true
                                properties:
                                  format:
                                    description: The format of a log line; `type` determines which field is used.
                                    type: object
                                    x-kubernetes-preserve-unknown-fields: true
                                    properties:
                                      type:
                                        description: 'text or JSON. One of: Json, Plain.'
                                        type: string
                                      plain:
                                        description: text with variables such as `%START_TIME%`.
                                        type: string
                                      json:
                                        type: array
                                        items:
                                          description: One field of a JSON log line.
                                          type: object
                                          x-kubernetes-preserve-unknown-fields: true
                                          properties:
                                            key:
                                              description: its name.
                                              type: string
                                            value:
                                              description: text with variables such as `%START_TIME%`.
                                              type: string
                                      omitEmptyValues:
                                        description: 'instead of writing `-` or null. Default: False.'
                                        type: boolean
                                  address:
                                    description: '`HOST:PORT`.'
                                    type: string
                              file:
                                description: A file on the proxy's machine.
                                type: object
                                x-kubernetes-preserve-unknown-fields: true
                                properties:
                                  format:
                                    description: The format of a log line; `type` determines which field is used.
                                    type: object
                                    x-kubernetes-preserve-unknown-fields: true
                                    properties:
                                      type:
                                        description: 'text or JSON. One of: Json, Plain.'
                                        type: string
                                      plain:
                                        description: text with variables such as `%START_TIME%`.
                                        type: string
                                      json:
                                        type: array
                                        items:
                                          description: One field of a JSON log line.
                                          type: object
                                          x-kubernetes-preserve-unknown-fields: true
                                          properties:
                                            key:
                                              description: its name.
                                              type: string
                                            value:
                                              description: text with variables such as `%START_TIME%`.
                                              type: string
                                      omitEmptyValues:
                                        description: 'instead of writing `-` or null. Default: False.'
                                        type: boolean
                                  path:
                                    description: such as `/dev/stdout`.
                                    type: string
                              openTelemetry:
                                description: An OpenTelemetry collector.
                                type: object
                                x-kubernetes-preserve-unknown-fields: true
                                properties:
                                  attributes:
                                    type: array
                                    items:
                                      description: An attribute of log records.
                                      type: object
                                      x-kubernetes-preserve-unknown-fields: true
                                      properties:
                                        key:
                                          description: its name.
                                          type: string
                                        value:
                                          description: text with variables such as `%START_TIME%`.
                                          type: string
                                  body:
                                    description: of each record.
                                    x-kubernetes-preserve-unknown-fields: true
                                  endpoint:
                                    description: 'its address, instead of `backendRef`. Default: ''''.'
                                    type: string
                                  backendRef:
                                    description: Names a MeshOpenTelemetryBackend by its labels.
                                    type: object
                                    x-kubernetes-preserve-unknown-fields: true
                                    properties:
                                      kind:
                                        description: 'of the resource. One of: MeshOpenTelemetryBackend.'
                                        type: string
                                      labels:
                                        description: of the resource.
                                        type: object
                                        additionalProperties:
                                          type: string
              rules:
                type: array
                items:
                  description: Logs of inbound traffic from some clients or from all.
                  type: object
                  x-kubernetes-preserve-unknown-fields: true
                  properties:
                    matches:
                      type: array
                      items:
                        description: The requests to which an inbound rule applies; all given conditions must hold.
                        type: object
                        x-kubernetes-preserve-unknown-fields: true
                        properties:
                          spiffeID:
                            description: Matches the identity of the client.
                            type: object
                            x-kubernetes-preserve-unknown-fields: true
                            properties:
                              type:
                                description: 'how it is compared. One of: Exact, Prefix.'
                                type: string
                              value:
                                description: such as `spiffe://default/web`.
                                type: string
                          sni:
                            description: Matches the server name that the client requested.
                            type: object
                            x-kubernetes-preserve-unknown-fields: true
                            properties:
                              type:
                                description: 'how it is compared. One of: Exact.'
                                type: string
                              value:
                                description: the name.
                                type: string
                    default:
                      description: The destinations of logs; an empty list disables logging.
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                      properties:
                        backends:
                          type: array
                          items:
                            description: One destination of logs; `type` determines which field is used.
                            type: object
                            x-kubernetes-preserve-unknown-fields: true
                            properties:
                              type:
                                description: 'the field that applies. One of: File, OpenTelemetry, Tcp.'
                                type: string
                              tcp:
                                description: A log collector that is reached over TCP.
                                type: object
                                x-kubernetes-preserve-unknown-fields: true
                                properties:
                                  format:
                                    description: The format of a log line; `type` determines which field is used.
                                    type: object
                                    x-kubernetes-preserve-unknown-fields: true
                                    properties:
                                      type:
                                        description: 'text or JSON. One of: Json, Plain.'
                                        type: string
                                      plain:
                                        description: text with variables such as `%START_TIME%`.
                                        type: string
                                      json:
                                        type: array
                                        items:
                                          description: One field of a JSON log line.
                                          type: object
                                          x-kubernetes-preserve-unknown-fields: true
                                          properties:
                                            key:
                                              description: its name.
                                              type: string
                                            value:
                                              description: text with variables such as `%START_TIME%`.
                                              type: string
                                      omitEmptyValues:
                                        description: 'instead of writing `-` or null. Default: False.'
                                        type: boolean
                                  address:
                                    description: '`HOST:PORT`.'
                                    type: string
                              file:
                                description: A file on the proxy's machine.
                                type: object
                                x-kubernetes-preserve-unknown-fields: true
                                properties:
                                  format:
                                    description: The format of a log line; `type` determines which field is used.
                                    type: object
                                    x-kubernetes-preserve-unknown-fields: true
                                    properties:
                                      type:
                                        description: 'text or JSON. One of: Json, Plain.'
                                        type: string
                                      plain:
                                        description: text with variables such as `%START_TIME%`.
                                        type: string
                                      json:
                                        type: array
                                        items:
                                          description: One field of a JSON log line.
                                          type: object
                                          x-kubernetes-preserve-unknown-fields: true
                                          properties:
                                            key:
                                              description: its name.
                                              type: string
                                            value:
                                              description: text with variables such as `%START_TIME%`.
                                              type: string
                                      omitEmptyValues:
                                        description: 'instead of writing `-` or null. Default: False.'
                                        type: boolean
                                  path:
                                    description: such as `/dev/stdout`.
                                    type: string
                              openTelemetry:
                                description: An OpenTelemetry collector.
                                type: object
                                x-kubernetes-preserve-unknown-fields: true
                                properties:
                                  attributes:
                                    type: array
                                    items:
                                      description: An attribute of log records.
                                      type: object
                                      x-kubernetes-preserve-unknown-fields: true
                                      properties:
                                        key:
                                          description: its name.
                                          type: string
                                        value:
                                          description: text with variables such as `%START_TIME%`.
                                          type: string
                                  body:
                                    description: of each record.
                                    x-kubernetes-preserve-unknown-fields: true
                                  endpoint:
                                    description: 'its address, instead of `backendRef`. Default: ''''.'
                                    type: string
                                  backendRef:
                                    description: Names a MeshOpenTelemetryBackend by its labels.
                                    type: object
                                    x-kubernetes-preserve-unknown-fields: true
                                    properties:
                                      kind:
                                        description: 'of the resource. One of: MeshOpenTelemetryBackend.'
                                        type: string
                                      labels:
                                        description: of the resource.
                                        type: object
                                        additionalProperties:
                                          type: string
          status:
            description: What the control plane has observed. The condition Accepted says whether the resource is in effect.
            type: object
            x-kubernetes-preserve-unknown-fields: true
            properties:
              conditions:
                type: array
                items:
                  description: Whether the telemetry backends that a policy names exist.
                  type: object
                  x-kubernetes-preserve-unknown-fields: true
                  properties:
                    type:
                      x-kubernetes-preserve-unknown-fields: true
                    status:
                      description: 'One of: False, True, Unknown.'
                      x-kubernetes-preserve-unknown-fields: true
                    reason:
                      x-kubernetes-preserve-unknown-fields: true
                    message:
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
            description: Circuit breakers of the selected proxies.
            type: object
            x-kubernetes-preserve-unknown-fields: true
            properties:
              targetRef:
                description: Selects proxies (top level), destinations (`to`) or sources (`from`).
                type: object
                x-kubernetes-preserve-unknown-fields: true
                properties:
                  kind:
                    description: 'what is selected; `Mesh` for all. One of: Dataplane, Mesh, MeshExternalService, MeshGateway,
                      MeshHTTPRoute, MeshMultiZoneService, MeshService, MeshServiceSubset, MeshSubset.'
                    type: string
                  name:
                    description: of one resource or service.
                    type: string
                  tags:
                    description: that inbounds or listeners must have.
                    type: object
                    additionalProperties:
                      type: string
                  mesh:
                    description: of the target.
                    type: string
                  proxyTypes:
                    description: only `Sidecar`, or only `Gateway`.
                    type: array
                    items:
                      type: string
                  namespace:
                    description: on Kubernetes.
                    type: string
                  labels:
                    description: selects all that have them, instead of `name`.
                    type: object
                    additionalProperties:
                      type: string
                  sectionName:
                    description: only the port or inbound with this name.
                    type: string
              to:
                type: array
                items:
                  description: Limits of one destination.
                  type: object
                  x-kubernetes-preserve-unknown-fields: true
                  properties:
                    targetRef:
                      description: Selects proxies (top level), destinations (`to`) or sources (`from`).
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                      properties:
                        kind:
                          description: 'what is selected; `Mesh` for all. One of: Dataplane, Mesh, MeshExternalService, MeshGateway,
                            MeshHTTPRoute, MeshMultiZoneService, MeshService, MeshServiceSubset, MeshSubset.'
                          type: string
                        name:
                          description: of one resource or service.
                          type: string
                        tags:
                          description: that inbounds or listeners must have.
                          type: object
                          additionalProperties:
                            type: string
                        mesh:
                          description: of the target.
                          type: string
                        proxyTypes:
                          description: only `Sidecar`, or only `Gateway`.
                          type: array
                          items:
                            type: string
                        namespace:
                          description: on Kubernetes.
                          type: string
                        labels:
                          description: selects all that have them, instead of `name`.
                          type: object
                          additionalProperties:
                            type: string
                        sectionName:
                          description: only the port or inbound with this name.
                          type: string
                    default:
                      description: Connection limits and outlier detection.
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                      properties:
                        connectionLimits:
                          description: Limits per destination.
                          type: object
                          x-kubernetes-preserve-unknown-fields: true
                          properties:
                            maxConnections:
                              description: open connections.
                              type: integer
                            maxConnectionPools:
                              description: pools of connections.
                              type: integer
                            maxPendingRequests:
                              description: requests that wait for a connection.
                              type: integer
                            maxRetries:
                              description: retries at the same time.
                              type: integer
                            maxRequests:
                              description: requests at the same time.
                              type: integer
                        outlierDetection:
                          description: When endpoints are ejected, and for how long.
                          type: object
                          x-kubernetes-preserve-unknown-fields: true
                          properties:
                            disabled:
                              description: eject none.
                              type: boolean
                            interval:
                              description: between two evaluations.
                              type: string
                            baseEjectionTime:
                              description: multiplied by the number of ejections.
                              type: string
                            maxEjectionPercent:
                              description: of all endpoints.
                              type: integer
                            splitExternalAndLocalErrors:
                              description: count failed connections apart from error responses.
                              type: boolean
                            detectors:
                              description: The conditions for ejecting an endpoint.
                              type: object
                              x-kubernetes-preserve-unknown-fields: true
                              properties:
                                totalFailures:
                                  description: Ejects an endpoint after this many consecutive failures.
                                  type: object
                                  x-kubernetes-preserve-unknown-fields: true
                                  properties:
                                    consecutive:
                                      description: their number.
                                      type: integer
                                gatewayFailures:
                                  description: Ejects an endpoint after this many consecutive failures.
                                  type: object
                                  x-kubernetes-preserve-unknown-fields: true
                                  properties:
                                    consecutive:
                                      description: their number.
                                      type: integer
                                localOriginFailures:
                                  description: Ejects an endpoint after this many consecutive failures.
                                  type: object
                                  x-kubernetes-preserve-unknown-fields: true
                                  properties:
                                    consecutive:
                                      description: their number.
                                      type: integer
                                successRate:
                                  description: Ejects endpoints whose success rate is far below the average.
                                  type: object
                                  x-kubernetes-preserve-unknown-fields: true
                                  properties:
                                    minimumHosts:
                                      description: endpoints with enough requests that are needed.
                                      type: integer
                                    requestVolume:
                                      description: requests per interval that are enough.
                                      type: integer
                                    standardDeviationFactor:
                                      description: how many standard deviations below the mean.
                                      x-kubernetes-preserve-unknown-fields: true
                                failurePercentage:
                                  description: Ejects endpoints with too large a share of failed requests.
                                  type: object
                                  x-kubernetes-preserve-unknown-fields: true
                                  properties:
                                    minimumHosts:
                                      description: endpoints with enough requests that are needed.
                                      type: integer
                                    requestVolume:
                                      description: requests per interval that are enough.
                                      type: integer
                                    threshold:
                                      description: the share, in percent.
                                      type: integer
                            healthyPanicThreshold:
                              description: if fewer percent are healthy, all get traffic.
                              x-kubernetes-preserve-unknown-fields: true
              from:
                type: array
                items:
                  description: Limits of inbound traffic.
                  type: object
                  x-kubernetes-preserve-unknown-fields: true
                  properties:
                    targetRef:
                      description: Selects proxies (top level), destinations (`to`) or sources (`from`).
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                      properties:
                        kind:
                          description: 'what is selected; `Mesh` for all. One of: Dataplane, Mesh, MeshExternalService, MeshGateway,
                            MeshHTTPRoute, MeshMultiZoneService, MeshService, MeshServiceSubset, MeshSubset.'
                          type: string
                        name:
                          description: of one resource or service.
                          type: string
                        tags:
                          description: that inbounds or listeners must have.
                          type: object
                          additionalProperties:
                            type: string
                        mesh:
                          description: of the target.
                          type: string
                        proxyTypes:
                          description: only `Sidecar`, or only `Gateway`.
                          type: array
                          items:
                            type: string
                        namespace:
                          description: on Kubernetes.
                          type: string
                        labels:
                          description: selects all that have them, instead of `name`.
                          type: object
                          additionalProperties:
                            type: string
                        sectionName:
                          description: only the port or inbound with this name.
                          type: string
                    default:
                      description: Connection limits and outlier detection.
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                      properties:
                        connectionLimits:
                          description: Limits per destination.
                          type: object
                          x-kubernetes-preserve-unknown-fields: true
                          properties:
                            maxConnections:
                              description: open connections.
                              type: integer
                            maxConnectionPools:
                              description: pools of connections.
                              type: integer
                            maxPendingRequests:
                              description: requests that wait for a connection.
                              type: integer
                            maxRetries:
                              description: retries at the same time.
                              type: integer
                            maxRequests:
                              description: requests at the same time.
                              type: integer
                        outlierDetection:
                          description: When endpoints are ejected, and for how long.
                          type: object
                          x-kubernetes-preserve-unknown-fields: true
                          properties:
                            disabled:
                              description: eject none.
                              type: boolean
                            interval:
                              description: between two evaluations.
                              type: string
                            baseEjectionTime:
                              description: multiplied by the number of ejections.
                              type: string
                            maxEjectionPercent:
                              description: of all endpoints.
                              type: integer
                            splitExternalAndLocalErrors:
                              description: count failed connections apart from error responses.
                              type: boolean
                            detectors:
                              description: The conditions for ejecting an endpoint.
                              type: object
                              x-kubernetes-preserve-unknown-fields: true
                              properties:
                                totalFailures:
                                  description: Ejects an endpoint after this many consecutive failures.
                                  type: object
                                  x-kubernetes-preserve-unknown-fields: true
                                  properties:
                                    consecutive:
                                      description: their number.
                                      type: integer
                                gatewayFailures:
                                  description: Ejects an endpoint after this many consecutive failures.
                                  type: object
                                  x-kubernetes-preserve-unknown-fields: true
                                  properties:
                                    consecutive:
                                      description: their number.
                                      type: integer
                                localOriginFailures:
                                  description: Ejects an endpoint after this many consecutive failures.
                                  type: object
                                  x-kubernetes-preserve-unknown-fields: true
                                  properties:
                                    consecutive:
                                      description: their number.
                                      type: integer
                                successRate:
                                  description: Ejects endpoints whose success rate is far below the average.
                                  type: object
                                  x-kubernetes-preserve-unknown-fields: true
                                  properties:
                                    minimumHosts:
                                      description: endpoints with enough requests that are needed.
                                      type: integer
                                    requestVolume:
                                      description: requests per interval that are enough.
                                      type: integer
                                    standardDeviationFactor:
                                      description: how many standard deviations below the mean.
                                      x-kubernetes-preserve-unknown-fields: true
                                failurePercentage:
                                  description: Ejects endpoints with too large a share of failed requests.
                                  type: object
                                  x-kubernetes-preserve-unknown-fields: true
                                  properties:
                                    minimumHosts:
                                      description: endpoints with enough requests that are needed.
                                      type: integer
                                    requestVolume:
                                      description: requests per interval that are enough.
                                      type: integer
                                    threshold:
                                      description: the share, in percent.
                                      type: integer
                            healthyPanicThreshold:
                              description: if fewer percent are healthy, all get traffic.
                              x-kubernetes-preserve-unknown-fields: true
              rules:
                type: array
                items:
                  description: Limits of inbound traffic.
                  type: object
                  x-kubernetes-preserve-unknown-fields: true
                  properties:
                    default:
                      description: Connection limits and outlier detection.
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                      properties:
                        connectionLimits:
                          description: Limits per destination.
                          type: object
                          x-kubernetes-preserve-unknown-fields: true
                          properties:
                            maxConnections:
                              description: open connections.
                              type: integer
                            maxConnectionPools:
                              description: pools of connections.
                              type: integer
                            maxPendingRequests:
                              description: requests that wait for a connection.
                              type: integer
                            maxRetries:
                              description: retries at the same time.
                              type: integer
                            maxRequests:
                              description: requests at the same time.
                              type: integer
                        outlierDetection:
                          description: When endpoints are ejected, and for how long.
                          type: object
                          x-kubernetes-preserve-unknown-fields: true
                          properties:
                            disabled:
                              description: eject none.
                              type: boolean
                            interval:
                              description: between two evaluations.
                              type: string
                            baseEjectionTime:
                              description: multiplied by the number of ejections.
                              type: string
                            maxEjectionPercent:
                              description: of all endpoints.
                              type: integer
                            splitExternalAndLocalErrors:
                              description: count failed connections apart from error responses.
                              type: boolean
                            detectors:
                              description: The conditions for ejecting an endpoint.
                              type: object
                              x-kubernetes-preserve-unknown-fields: true
                              properties:
                                totalFailures:
                                  description: Ejects an endpoint after this many consecutive failures.
                                  type: object
                                  x-kubernetes-preserve-unknown-fields: true
                                  properties:
                                    consecutive:
                                      description: their number.
                                      type: integer
                                gatewayFailures:
                                  description: Ejects an endpoint after this many consecutive failures.
                                  type: object
                                  x-kubernetes-preserve-unknown-fields: true
                                  properties:
                                    consecutive:
                                      description: their number.
                                      type: integer
                                localOriginFailures:
                                  description: Ejects an endpoint after this many consecutive failures.
                                  type: object
                                  x-kubernetes-preserve-unknown-fields: true
                                  properties:
                                    consecutive:
                                      description: their number.
                                      type: integer
                                successRate:
                                  description: Ejects endpoints whose success rate is far below the average.
                                  type: object
                                  x-kubernetes-preserve-unknown-fields: true
                                  properties:
                                    minimumHosts:
                                      description: endpoints with enough requests that are needed.
                                      type: integer
                                    requestVolume:
                                      description: requests per interval that are enough.
                                      type: integer
                                    standardDeviationFactor:
                                      description: how many standard deviations below the mean.
                                      x-kubernetes-preserve-unknown-fields: true
                                failurePercentage:
                                  description: Ejects endpoints with too large a share of failed requests.
                                  type: object
                                  x-kubernetes-preserve-unknown-fields: true
                                  properties:
                                    minimumHosts:
                                      description: endpoints with enough requests that are needed.
                                      type: integer
                                    requestVolume:
                                      description: requests per interval that are enough.
                                      type: integer
                                    threshold:
                                      description: the share, in percent.
                                      type: integer
                            healthyPanicThreshold:
                              description: if fewer percent are healthy, all get traffic.
                              x-kubernetes-preserve-unknown-fields: true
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
            description: A mesh.
            type: object
            x-kubernetes-preserve-unknown-fields: true
            properties:
              compatibility:
                description: 'the Kuma version whose defaults and rules apply where versions differ (docs/kuma/compatibility.md).
                  The control plane sets it when the mesh is created, and only users change it. Older meshes without it are
                  2.14. One of: 2.14, 3.0.'
                x-kubernetes-preserve-unknown-fields: true
              mtls:
                description: mTLS of the whole mesh. It is enabled while `enabledBackend` names a backend.
                type: object
                x-kubernetes-preserve-unknown-fields: true
                properties:
                  enabledBackend:
                    description: the name of one of `backends`.
                    x-kubernetes-preserve-unknown-fields: true
                  backends:
                    type: array
                    items:
                      description: 'One certificate authority. `conf` depends on `type`: builtin, provided, vault, acmpca,
                        certmanager or command.'
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                      properties:
                        name:
                          description: for `enabledBackend`.
                          x-kubernetes-preserve-unknown-fields: true
                        type:
                          description: such as `builtin` or `provided`.
                          x-kubernetes-preserve-unknown-fields: true
                        dpCert:
                          description: The certificates of proxies.
                          type: object
                          x-kubernetes-preserve-unknown-fields: true
                          properties:
                            rotation:
                              type: object
                              x-kubernetes-preserve-unknown-fields: true
                              properties:
                                expiration:
                                  description: the lifetime of a certificate.
                                  x-kubernetes-preserve-unknown-fields: true
                            requestTimeout:
                              x-kubernetes-preserve-unknown-fields: true
                        conf:
                          description: its settings.
                          type: object
                          additionalProperties:
                            x-kubernetes-preserve-unknown-fields: true
                        mode:
                          description: '`PERMISSIVE` also accepts clients without TLS. One of: PERMISSIVE, STRICT.'
                          x-kubernetes-preserve-unknown-fields: true
                        rootChain:
                          type: object
                          x-kubernetes-preserve-unknown-fields: true
                          properties:
                            requestTimeout:
                              x-kubernetes-preserve-unknown-fields: true
                  skipValidation:
                    x-kubernetes-preserve-unknown-fields: true
              tracing:
                type: object
                x-kubernetes-preserve-unknown-fields: true
                properties:
                  defaultBackend:
                    description: the name of one of `backends`.
                    x-kubernetes-preserve-unknown-fields: true
                  backends:
                    type: array
                    items:
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                      properties:
                        name:
                          description: of the backend.
                          x-kubernetes-preserve-unknown-fields: true
                        sampling:
                          description: percent of the requests.
                          x-kubernetes-preserve-unknown-fields: true
                        type:
                          description: of the backend.
                          x-kubernetes-preserve-unknown-fields: true
                        conf:
                          description: its settings.
                          type: object
                          additionalProperties:
                            x-kubernetes-preserve-unknown-fields: true
              logging:
                type: object
                x-kubernetes-preserve-unknown-fields: true
                properties:
                  defaultBackend:
                    description: the name of one of `backends`.
                    x-kubernetes-preserve-unknown-fields: true
                  backends:
                    type: array
                    items:
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                      properties:
                        name:
                          description: of the backend.
                          x-kubernetes-preserve-unknown-fields: true
                        format:
                          description: of a line.
                          x-kubernetes-preserve-unknown-fields: true
                        type:
                          description: of the backend.
                          x-kubernetes-preserve-unknown-fields: true
                        conf:
                          description: its settings.
                          type: object
                          additionalProperties:
                            x-kubernetes-preserve-unknown-fields: true
              metrics:
                description: The older form of a MeshMetric.
                type: object
                x-kubernetes-preserve-unknown-fields: true
                properties:
                  enabledBackend:
                    description: the name of one of `backends`.
                    x-kubernetes-preserve-unknown-fields: true
                  backends:
                    type: array
                    items:
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                      properties:
                        name:
                          description: of the backend.
                          x-kubernetes-preserve-unknown-fields: true
                        type:
                          description: of the backend.
                          x-kubernetes-preserve-unknown-fields: true
                        conf:
                          description: its settings.
                          type: object
                          additionalProperties:
                            x-kubernetes-preserve-unknown-fields: true
              networking:
                type: object
                x-kubernetes-preserve-unknown-fields: true
                properties:
                  outbound:
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                    properties:
                      passthrough:
                        description: whether redirected traffic may reach unknown destinations.
                        x-kubernetes-preserve-unknown-fields: true
                      loading:
                        description: 'whether a redirected proxy gets `All` destinations (the default), or each one `OnDemand`,
                          when its workload first calls it. One of: All, OnDemand.'
                        x-kubernetes-preserve-unknown-fields: true
              routing:
                description: Where traffic goes.
                type: object
                x-kubernetes-preserve-unknown-fields: true
                properties:
                  localityAwareLoadBalancing:
                    description: prefer the own zone.
                    x-kubernetes-preserve-unknown-fields: true
                  zoneEgress:
                    description: leave the zone through its egress.
                    x-kubernetes-preserve-unknown-fields: true
                  defaultForbidMeshExternalServiceAccess:
                    description: deny calls of MeshExternalServices.
                    x-kubernetes-preserve-unknown-fields: true
              constraints:
                type: object
                x-kubernetes-preserve-unknown-fields: true
                properties:
                  dataplaneProxy:
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                    properties:
                      requirements:
                        type: array
                        items:
                          description: Tags that a Dataplane must have (requirement) or must not have (restriction); "*" is
                            any value.
                          type: object
                          x-kubernetes-preserve-unknown-fields: true
                          properties:
                            tags:
                              description: their names and values; `*` for any value.
                              type: object
                              additionalProperties:
                                x-kubernetes-preserve-unknown-fields: true
                      restrictions:
                        type: array
                        items:
                          description: Tags that a Dataplane must have (requirement) or must not have (restriction); "*" is
                            any value.
                          type: object
                          x-kubernetes-preserve-unknown-fields: true
                          properties:
                            tags:
                              description: their names and values; `*` for any value.
                              type: object
                              additionalProperties:
                                x-kubernetes-preserve-unknown-fields: true
              skipCreatingInitialPolicies:
                description: kinds of which a new mesh gets no default policy; `*` for all.
                type: array
                items:
                  x-kubernetes-preserve-unknown-fields: true
              meshServices:
                type: object
                x-kubernetes-preserve-unknown-fields: true
                properties:
                  mode:
                    description: 'whether services are tags (`Disabled`), MeshServices (`Exclusive`), or both. One of: Disabled,
                      Everywhere, Exclusive, ReachableBackends.'
                    x-kubernetes-preserve-unknown-fields: true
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
            description: 'A destination outside the mesh, reached through the zone''s egress. With the label `raftmesh.io/direct:
              "true"` all proxies connect to it themselves, and get its client key; with `direct.raftmesh.io/SERVICE: "true"`
              those of one service. With `raftmesh.io/service: TAG` it is the destination of outbounds with that `kuma.io/service`
              tag.'
            type: object
            x-kubernetes-preserve-unknown-fields: true
            properties:
              match:
                description: The port and protocol under which the mesh reaches the service.
                type: object
                x-kubernetes-preserve-unknown-fields: true
                properties:
                  type:
                    description: 'how it gets its host name. One of: HostnameGenerator. Default: ''HostnameGenerator''.'
                    type: string
                  port:
                    description: what callers use.
                    type: integer
                  protocol:
                    description: 'what callers use. One of: grpc, http, http2, tcp. Default: ''tcp''.'
                    type: string
              extension:
                type: object
                x-kubernetes-preserve-unknown-fields: true
                properties:
                  type:
                    description: the name of the extension.
                    type: string
                  config:
                    description: its settings.
                    x-kubernetes-preserve-unknown-fields: true
              endpoints:
                type: array
                items:
                  description: 'One address of the service: an IP or a DNS name. Lower priorities are used first.'
                  type: object
                  x-kubernetes-preserve-unknown-fields: true
                  properties:
                    address:
                      description: where it listens.
                      type: string
                    port:
                      description: where it listens.
                      type: integer
                    priority:
                      description: lower numbers are used first.
                      type: integer
              tls:
                description: TLS that the proxy originates.
                type: object
                x-kubernetes-preserve-unknown-fields: true
                properties:
                  enabled:
                    description: 'whether it does. Default: False.'
                    type: boolean
                  version:
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                    properties:
                      min:
                        description: 'the oldest version of TLS. One of: TLS10, TLS11, TLS12, TLS13, TLSAuto. Default: ''TLSAuto''.'
                        type: string
                      max:
                        description: 'the newest. One of: TLS10, TLS11, TLS12, TLS13, TLSAuto. Default: ''TLSAuto''.'
                        type: string
                  allowRenegotiation:
                    description: 'if the server asks for it. Default: False.'
                    type: boolean
                  verification:
                    description: How the server's certificate is verified, and the client certificate that the proxy presents.
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                    properties:
                      mode:
                        description: 'which checks are skipped; `Secured` for none. One of: Secured, SkipAll, SkipCA, SkipSAN.
                          Default: ''Secured''.'
                        type: string
                      serverName:
                        description: sent as SNI.
                        type: string
                      subjectAltNames:
                        type: array
                        items:
                          description: A name that the certificate must have.
                          type: object
                          x-kubernetes-preserve-unknown-fields: true
                          properties:
                            type:
                              description: 'how it is compared. One of: Exact, Prefix. Default: ''Exact''.'
                              type: string
                            value:
                              description: the name.
                              type: string
                      caCert:
                        description: 'The source of data: a Secret of the mesh, base64 or text. `type`, `insecureInline` and
                          `secretRef` are the form of Kuma 3.0, the others that of 2.14.'
                        type: object
                        x-kubernetes-preserve-unknown-fields: true
                        properties:
                          secret:
                            description: its name.
                            type: string
                          inline:
                            description: the data in base64.
                            type: string
                          inlineString:
                            description: the data as text.
                            type: string
                          type:
                            description: 'the field that applies, in the form of Kuma 3.0. One of: InsecureInline, Secret.'
                            type: string
                          insecureInline:
                            type: object
                            x-kubernetes-preserve-unknown-fields: true
                            properties:
                              value:
                                description: the data as text.
                                type: string
                          secretRef:
                            type: object
                            x-kubernetes-preserve-unknown-fields: true
                            properties:
                              name:
                                description: of the Secret.
                                type: string
                              kind:
                                description: 'of the Secret. One of: Secret. Default: ''Secret''.'
                                type: string
                      clientCert:
                        description: 'The source of data: a Secret of the mesh, base64 or text. `type`, `insecureInline` and
                          `secretRef` are the form of Kuma 3.0, the others that of 2.14.'
                        type: object
                        x-kubernetes-preserve-unknown-fields: true
                        properties:
                          secret:
                            description: its name.
                            type: string
                          inline:
                            description: the data in base64.
                            type: string
                          inlineString:
                            description: the data as text.
                            type: string
                          type:
                            description: 'the field that applies, in the form of Kuma 3.0. One of: InsecureInline, Secret.'
                            type: string
                          insecureInline:
                            type: object
                            x-kubernetes-preserve-unknown-fields: true
                            properties:
                              value:
                                description: the data as text.
                                type: string
                          secretRef:
                            type: object
                            x-kubernetes-preserve-unknown-fields: true
                            properties:
                              name:
                                description: of the Secret.
                                type: string
                              kind:
                                description: 'of the Secret. One of: Secret. Default: ''Secret''.'
                                type: string
                      clientKey:
                        description: 'The source of data: a Secret of the mesh, base64 or text. `type`, `insecureInline` and
                          `secretRef` are the form of Kuma 3.0, the others that of 2.14.'
                        type: object
                        x-kubernetes-preserve-unknown-fields: true
                        properties:
                          secret:
                            description: its name.
                            type: string
                          inline:
                            description: the data in base64.
                            type: string
                          inlineString:
                            description: the data as text.
                            type: string
                          type:
                            description: 'the field that applies, in the form of Kuma 3.0. One of: InsecureInline, Secret.'
                            type: string
                          insecureInline:
                            type: object
                            x-kubernetes-preserve-unknown-fields: true
                            properties:
                              value:
                                description: the data as text.
                                type: string
                          secretRef:
                            type: object
                            x-kubernetes-preserve-unknown-fields: true
                            properties:
                              name:
                                description: of the Secret.
                                type: string
                              kind:
                                description: 'of the Secret. One of: Secret. Default: ''Secret''.'
                                type: string
          status:
            description: What the control plane has observed. The condition Accepted says whether the resource is in effect.
            type: object
            x-kubernetes-preserve-unknown-fields: true
            properties:
              vip:
                type: object
                x-kubernetes-preserve-unknown-fields: true
                properties:
                  ip:
                    x-kubernetes-preserve-unknown-fields: true
              addresses:
                type: array
                items:
                  type: object
                  x-kubernetes-preserve-unknown-fields: true
                  properties:
                    hostname:
                      x-kubernetes-preserve-unknown-fields: true
                    origin:
                      x-kubernetes-preserve-unknown-fields: true
                    hostnameGeneratorRef:
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                      properties:
                        coreName:
                          x-kubernetes-preserve-unknown-fields: true
              hostnameGenerators:
                type: array
                items:
                  type: object
                  x-kubernetes-preserve-unknown-fields: true
                  properties:
                    hostnameGeneratorRef:
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                      properties:
                        coreName:
                          x-kubernetes-preserve-unknown-fields: true
                    conditions:
                      type: array
                      items:
                        type: object
                        x-kubernetes-preserve-unknown-fields: true
                        properties:
                          type:
                            x-kubernetes-preserve-unknown-fields: true
                          status:
                            description: 'One of: False, True, Unknown.'
                            x-kubernetes-preserve-unknown-fields: true
                          reason:
                            x-kubernetes-preserve-unknown-fields: true
                          message:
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
            description: Faults at the selected proxies.
            type: object
            x-kubernetes-preserve-unknown-fields: true
            properties:
              targetRef:
                description: Selects proxies (top level), destinations (`to`) or sources (`from`).
                type: object
                x-kubernetes-preserve-unknown-fields: true
                properties:
                  kind:
                    description: 'what is selected; `Mesh` for all. One of: Dataplane, Mesh, MeshExternalService, MeshGateway,
                      MeshHTTPRoute, MeshMultiZoneService, MeshService, MeshServiceSubset, MeshSubset.'
                    type: string
                  name:
                    description: of one resource or service.
                    type: string
                  tags:
                    description: that inbounds or listeners must have.
                    type: object
                    additionalProperties:
                      type: string
                  mesh:
                    description: of the target.
                    type: string
                  proxyTypes:
                    description: only `Sidecar`, or only `Gateway`.
                    type: array
                    items:
                      type: string
                  namespace:
                    description: on Kubernetes.
                    type: string
                  labels:
                    description: selects all that have them, instead of `name`.
                    type: object
                    additionalProperties:
                      type: string
                  sectionName:
                    description: only the port or inbound with this name.
                    type: string
              from:
                type: array
                items:
                  description: Faults for some clients.
                  type: object
                  x-kubernetes-preserve-unknown-fields: true
                  properties:
                    targetRef:
                      description: Selects proxies (top level), destinations (`to`) or sources (`from`).
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                      properties:
                        kind:
                          description: 'what is selected; `Mesh` for all. One of: Dataplane, Mesh, MeshExternalService, MeshGateway,
                            MeshHTTPRoute, MeshMultiZoneService, MeshService, MeshServiceSubset, MeshSubset.'
                          type: string
                        name:
                          description: of one resource or service.
                          type: string
                        tags:
                          description: that inbounds or listeners must have.
                          type: object
                          additionalProperties:
                            type: string
                        mesh:
                          description: of the target.
                          type: string
                        proxyTypes:
                          description: only `Sidecar`, or only `Gateway`.
                          type: array
                          items:
                            type: string
                        namespace:
                          description: on Kubernetes.
                          type: string
                        labels:
                          description: selects all that have them, instead of `name`.
                          type: object
                          additionalProperties:
                            type: string
                        sectionName:
                          description: only the port or inbound with this name.
                          type: string
                    default:
                      description: Faults, each applied independently.
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                      properties:
                        http:
                          type: array
                          items:
                            description: Faults to inject into HTTP requests.
                            type: object
                            x-kubernetes-preserve-unknown-fields: true
                            properties:
                              abort:
                                description: Responds with a status instead of the service.
                                type: object
                                x-kubernetes-preserve-unknown-fields: true
                                properties:
                                  httpStatus:
                                    description: the status.
                                    type: integer
                                  percentage:
                                    description: of the requests.
                                    x-kubernetes-preserve-unknown-fields: true
                              delay:
                                description: Delays requests.
                                type: object
                                x-kubernetes-preserve-unknown-fields: true
                                properties:
                                  value:
                                    description: for how long.
                                    type: string
                                  percentage:
                                    description: of the requests.
                                    x-kubernetes-preserve-unknown-fields: true
                              responseBandwidth:
                                description: Limits the bandwidth of responses, e.g. to "50Mbps".
                                type: object
                                x-kubernetes-preserve-unknown-fields: true
                                properties:
                                  limit:
                                    description: the bandwidth.
                                    type: string
                                  percentage:
                                    description: of the responses.
                                    x-kubernetes-preserve-unknown-fields: true
              to:
                type: array
                items:
                  description: Faults at a gateway.
                  type: object
                  x-kubernetes-preserve-unknown-fields: true
                  properties:
                    targetRef:
                      description: Selects proxies (top level), destinations (`to`) or sources (`from`).
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                      properties:
                        kind:
                          description: 'what is selected; `Mesh` for all. One of: Dataplane, Mesh, MeshExternalService, MeshGateway,
                            MeshHTTPRoute, MeshMultiZoneService, MeshService, MeshServiceSubset, MeshSubset.'
                          type: string
                        name:
                          description: of one resource or service.
                          type: string
                        tags:
                          description: that inbounds or listeners must have.
                          type: object
                          additionalProperties:
                            type: string
                        mesh:
                          description: of the target.
                          type: string
                        proxyTypes:
                          description: only `Sidecar`, or only `Gateway`.
                          type: array
                          items:
                            type: string
                        namespace:
                          description: on Kubernetes.
                          type: string
                        labels:
                          description: selects all that have them, instead of `name`.
                          type: object
                          additionalProperties:
                            type: string
                        sectionName:
                          description: only the port or inbound with this name.
                          type: string
                    default:
                      description: Faults, each applied independently.
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                      properties:
                        http:
                          type: array
                          items:
                            description: Faults to inject into HTTP requests.
                            type: object
                            x-kubernetes-preserve-unknown-fields: true
                            properties:
                              abort:
                                description: Responds with a status instead of the service.
                                type: object
                                x-kubernetes-preserve-unknown-fields: true
                                properties:
                                  httpStatus:
                                    description: the status.
                                    type: integer
                                  percentage:
                                    description: of the requests.
                                    x-kubernetes-preserve-unknown-fields: true
                              delay:
                                description: Delays requests.
                                type: object
                                x-kubernetes-preserve-unknown-fields: true
                                properties:
                                  value:
                                    description: for how long.
                                    type: string
                                  percentage:
                                    description: of the requests.
                                    x-kubernetes-preserve-unknown-fields: true
                              responseBandwidth:
                                description: Limits the bandwidth of responses, e.g. to "50Mbps".
                                type: object
                                x-kubernetes-preserve-unknown-fields: true
                                properties:
                                  limit:
                                    description: the bandwidth.
                                    type: string
                                  percentage:
                                    description: of the responses.
                                    x-kubernetes-preserve-unknown-fields: true
              rules:
                type: array
                items:
                  description: Faults for some clients or for all.
                  type: object
                  x-kubernetes-preserve-unknown-fields: true
                  properties:
                    matches:
                      type: array
                      items:
                        description: The requests to which an inbound rule applies; all given conditions must hold.
                        type: object
                        x-kubernetes-preserve-unknown-fields: true
                        properties:
                          spiffeID:
                            description: Matches the identity of the client.
                            type: object
                            x-kubernetes-preserve-unknown-fields: true
                            properties:
                              type:
                                description: 'how it is compared. One of: Exact, Prefix.'
                                type: string
                              value:
                                description: such as `spiffe://default/web`.
                                type: string
                          sni:
                            description: Matches the server name that the client requested.
                            type: object
                            x-kubernetes-preserve-unknown-fields: true
                            properties:
                              type:
                                description: 'how it is compared. One of: Exact.'
                                type: string
                              value:
                                description: the name.
                                type: string
                    default:
                      description: Faults, each applied independently.
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                      properties:
                        http:
                          type: array
                          items:
                            description: Faults to inject into HTTP requests.
                            type: object
                            x-kubernetes-preserve-unknown-fields: true
                            properties:
                              abort:
                                description: Responds with a status instead of the service.
                                type: object
                                x-kubernetes-preserve-unknown-fields: true
                                properties:
                                  httpStatus:
                                    description: the status.
                                    type: integer
                                  percentage:
                                    description: of the requests.
                                    x-kubernetes-preserve-unknown-fields: true
                              delay:
                                description: Delays requests.
                                type: object
                                x-kubernetes-preserve-unknown-fields: true
                                properties:
                                  value:
                                    description: for how long.
                                    type: string
                                  percentage:
                                    description: of the requests.
                                    x-kubernetes-preserve-unknown-fields: true
                              responseBandwidth:
                                description: Limits the bandwidth of responses, e.g. to "50Mbps".
                                type: object
                                x-kubernetes-preserve-unknown-fields: true
                                properties:
                                  limit:
                                    description: the bandwidth.
                                    type: string
                                  percentage:
                                    description: of the responses.
                                    x-kubernetes-preserve-unknown-fields: true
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
            description: The listeners of the selected gateway Dataplanes.
            type: object
            x-kubernetes-preserve-unknown-fields: true
            properties:
              selectors:
                type: array
                items:
                  description: Selects gateway Dataplanes by tags.
                  type: object
                  x-kubernetes-preserve-unknown-fields: true
                  properties:
                    match:
                      description: tags that the gateway must have.
                      type: object
                      additionalProperties:
                        x-kubernetes-preserve-unknown-fields: true
              tags:
                description: of all listeners.
                type: object
                additionalProperties:
                  x-kubernetes-preserve-unknown-fields: true
              conf:
                type: object
                x-kubernetes-preserve-unknown-fields: true
                properties:
                  listeners:
                    type: array
                    items:
                      description: A port of the gateway, for one host name or for all.
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                      properties:
                        hostname:
                          description: may begin with `*.`.
                          x-kubernetes-preserve-unknown-fields: true
                        port:
                          description: that clients use.
                          x-kubernetes-preserve-unknown-fields: true
                        protocol:
                          description: 'that clients use. One of: HTTP, HTTPS, NONE, TCP, TLS.'
                          x-kubernetes-preserve-unknown-fields: true
                        tls:
                          description: TLS of clients.
                          type: object
                          x-kubernetes-preserve-unknown-fields: true
                          properties:
                            mode:
                              description: 'whether the gateway decrypts it. One of: NONE, PASSTHROUGH, TERMINATE.'
                              x-kubernetes-preserve-unknown-fields: true
                            certificates:
                              type: array
                              items:
                                description: 'The source of data: a Secret of the mesh, a file of the control plane, or the
                                  document itself.'
                                type: object
                                x-kubernetes-preserve-unknown-fields: true
                                properties:
                                  secret:
                                    description: its name.
                                    x-kubernetes-preserve-unknown-fields: true
                                  file:
                                    description: its path.
                                    x-kubernetes-preserve-unknown-fields: true
                                  inline:
                                    description: the data in base64.
                                    x-kubernetes-preserve-unknown-fields: true
                                  inlineString:
                                    description: the data as text.
                                    x-kubernetes-preserve-unknown-fields: true
                            options:
                              description: TLS options; there are none yet.
                              type: object
                              x-kubernetes-preserve-unknown-fields: true
                        tags:
                          description: by which policies select it.
                          type: object
                          additionalProperties:
                            x-kubernetes-preserve-unknown-fields: true
                        crossMesh:
                          description: accept only proxies of other meshes.
                          x-kubernetes-preserve-unknown-fields: true
                        resources:
                          type: object
                          x-kubernetes-preserve-unknown-fields: true
                          properties:
                            connectionLimit:
                              description: open connections of this port.
                              x-kubernetes-preserve-unknown-fields: true
          status:
            description: What the control plane has observed. The condition Accepted says whether the resource is in effect.
            type: object
            x-kubernetes-preserve-unknown-fields: true
            default:
              observedGeneration: -1
          mesh:
            type: string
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
                description: Selects proxies (top level), destinations (`to`) or sources (`from`).
                type: object
                x-kubernetes-preserve-unknown-fields: true
                properties:
                  kind:
                    description: 'what is selected; `Mesh` for all. One of: Dataplane, Mesh, MeshExternalService, MeshGateway,
                      MeshHTTPRoute, MeshMultiZoneService, MeshService, MeshServiceSubset, MeshSubset.'
                    type: string
                  name:
                    description: of one resource or service.
                    type: string
                  tags:
                    description: that inbounds or listeners must have.
                    type: object
                    additionalProperties:
                      type: string
                  mesh:
                    description: of the target.
                    type: string
                  proxyTypes:
                    description: only `Sidecar`, or only `Gateway`.
                    type: array
                    items:
                      type: string
                  namespace:
                    description: on Kubernetes.
                    type: string
                  labels:
                    description: selects all that have them, instead of `name`.
                    type: object
                    additionalProperties:
                      type: string
                  sectionName:
                    description: only the port or inbound with this name.
                    type: string
              from:
                type: array
                items:
                  description: Limits of inbound traffic.
                  type: object
                  x-kubernetes-preserve-unknown-fields: true
                  properties:
                    targetRef:
                      description: Selects proxies (top level), destinations (`to`) or sources (`from`).
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                      properties:
                        kind:
                          description: 'what is selected; `Mesh` for all. One of: Dataplane, Mesh, MeshExternalService, MeshGateway,
                            MeshHTTPRoute, MeshMultiZoneService, MeshService, MeshServiceSubset, MeshSubset.'
                          type: string
                        name:
                          description: of one resource or service.
                          type: string
                        tags:
                          description: that inbounds or listeners must have.
                          type: object
                          additionalProperties:
                            type: string
                        mesh:
                          description: of the target.
                          type: string
                        proxyTypes:
                          description: only `Sidecar`, or only `Gateway`.
                          type: array
                          items:
                            type: string
                        namespace:
                          description: on Kubernetes.
                          type: string
                        labels:
                          description: selects all that have them, instead of `name`.
                          type: object
                          additionalProperties:
                            type: string
                        sectionName:
                          description: only the port or inbound with this name.
                          type: string
                    default:
                      description: A limit for all instances.
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                      properties:
                        http:
                          description: Limits of HTTP requests.
                          type: object
                          x-kubernetes-preserve-unknown-fields: true
                          properties:
                            disabled:
                              description: no limit.
                              type: boolean
                            requestRate:
                              description: A number per interval.
                              type: object
                              x-kubernetes-preserve-unknown-fields: true
                              properties:
                                num:
                                  description: how many all instances allow together.
                                  type: integer
                                interval:
                                  description: 1s, 1m, 1h or 24h.
                                  type: string
                            ratelimitOnRequest:
                              type: array
                              items:
                                description: Further limits for requests with certain values of a header.
                                type: object
                                x-kubernetes-preserve-unknown-fields: true
                                properties:
                                  kind:
                                    description: 'what is compared. One of: OnHeader.'
                                    type: string
                                  name:
                                    description: of the header.
                                    type: string
                                  limits:
                                    type: array
                                    items:
                                      description: The limit for one value.
                                      type: object
                                      x-kubernetes-preserve-unknown-fields: true
                                      properties:
                                        value:
                                          description: of the header.
                                          type: string
                                        requestRate:
                                          description: A number per interval.
                                          type: object
                                          x-kubernetes-preserve-unknown-fields: true
                                          properties:
                                            num:
                                              description: how many all instances allow together.
                                              type: integer
                                            interval:
                                              description: 1s, 1m, 1h or 24h.
                                              type: string
                            onRateLimit:
                              description: The response to requests over the limit.
                              type: object
                              x-kubernetes-preserve-unknown-fields: true
                              properties:
                                status:
                                  description: instead of 429.
                                  type: integer
                                headers:
                                  description: Headers of probes.
                                  type: object
                                  x-kubernetes-preserve-unknown-fields: true
                                  properties:
                                    set:
                                      type: array
                                      items:
                                        description: A header to send. Several values are separated by commas.
                                        type: object
                                        x-kubernetes-preserve-unknown-fields: true
                                        properties:
                                          name:
                                            description: of the header.
                                            type: string
                                          value:
                                            description: of the header.
                                            type: string
                                    add:
                                      type: array
                                      items:
                                        description: A header to send. Several values are separated by commas.
                                        type: object
                                        x-kubernetes-preserve-unknown-fields: true
                                        properties:
                                          name:
                                            description: of the header.
                                            type: string
                                          value:
                                            description: of the header.
                                            type: string
                        mode:
                          description: '`Shadow` only counts the requests over the limit; by default `Limit`. One of: Limit,
                            Shadow.'
                          type: string
                        backend:
                          description: Where requests are counted.
                          type: object
                          x-kubernetes-preserve-unknown-fields: true
                          properties:
                            rateLimitService:
                              description: A server of Envoy's rate limit protocol, which proxies ask for each request.
                              type: object
                              x-kubernetes-preserve-unknown-fields: true
                              properties:
                                url:
                                  description: '`http://host:port`, or `https://` for TLS. Without one, the limit is divided
                                    among the healthy instances.'
                                  type: string
                                timeout:
                                  description: of one call; by default 20ms.
                                  type: string
                                limitOnServiceFail:
                                  description: if true, respond with status 500 when the call fails.
                                  type: boolean
              to:
                type: array
                items:
                  description: Limits at a gateway.
                  type: object
                  x-kubernetes-preserve-unknown-fields: true
                  properties:
                    targetRef:
                      description: Selects proxies (top level), destinations (`to`) or sources (`from`).
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                      properties:
                        kind:
                          description: 'what is selected; `Mesh` for all. One of: Dataplane, Mesh, MeshExternalService, MeshGateway,
                            MeshHTTPRoute, MeshMultiZoneService, MeshService, MeshServiceSubset, MeshSubset.'
                          type: string
                        name:
                          description: of one resource or service.
                          type: string
                        tags:
                          description: that inbounds or listeners must have.
                          type: object
                          additionalProperties:
                            type: string
                        mesh:
                          description: of the target.
                          type: string
                        proxyTypes:
                          description: only `Sidecar`, or only `Gateway`.
                          type: array
                          items:
                            type: string
                        namespace:
                          description: on Kubernetes.
                          type: string
                        labels:
                          description: selects all that have them, instead of `name`.
                          type: object
                          additionalProperties:
                            type: string
                        sectionName:
                          description: only the port or inbound with this name.
                          type: string
                    default:
                      description: A limit for all instances.
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                      properties:
                        http:
                          description: Limits of HTTP requests.
                          type: object
                          x-kubernetes-preserve-unknown-fields: true
                          properties:
                            disabled:
                              description: no limit.
                              type: boolean
                            requestRate:
                              description: A number per interval.
                              type: object
                              x-kubernetes-preserve-unknown-fields: true
                              properties:
                                num:
                                  description: how many all instances allow together.
                                  type: integer
                                interval:
                                  description: 1s, 1m, 1h or 24h.
                                  type: string
                            ratelimitOnRequest:
                              type: array
                              items:
                                description: Further limits for requests with certain values of a header.
                                type: object
                                x-kubernetes-preserve-unknown-fields: true
                                properties:
                                  kind:
                                    description: 'what is compared. One of: OnHeader.'
                                    type: string
                                  name:
                                    description: of the header.
                                    type: string
                                  limits:
                                    type: array
                                    items:
                                      description: The limit for one value.
                                      type: object
                                      x-kubernetes-preserve-unknown-fields: true
                                      properties:
                                        value:
                                          description: of the header.
                                          type: string
                                        requestRate:
                                          description: A number per interval.
                                          type: object
                                          x-kubernetes-preserve-unknown-fields: true
                                          properties:
                                            num:
                                              description: how many all instances allow together.
                                              type: integer
                                            interval:
                                              description: 1s, 1m, 1h or 24h.
                                              type: string
                            onRateLimit:
                              description: The response to requests over the limit.
                              type: object
                              x-kubernetes-preserve-unknown-fields: true
                              properties:
                                status:
                                  description: instead of 429.
                                  type: integer
                                headers:
                                  description: Headers of probes.
                                  type: object
                                  x-kubernetes-preserve-unknown-fields: true
                                  properties:
                                    set:
                                      type: array
                                      items:
                                        description: A header to send. Several values are separated by commas.
                                        type: object
                                        x-kubernetes-preserve-unknown-fields: true
                                        properties:
                                          name:
                                            description: of the header.
                                            type: string
                                          value:
                                            description: of the header.
                                            type: string
                                    add:
                                      type: array
                                      items:
                                        description: A header to send. Several values are separated by commas.
                                        type: object
                                        x-kubernetes-preserve-unknown-fields: true
                                        properties:
                                          name:
                                            description: of the header.
                                            type: string
                                          value:
                                            description: of the header.
                                            type: string
                        mode:
                          description: '`Shadow` only counts the requests over the limit; by default `Limit`. One of: Limit,
                            Shadow.'
                          type: string
                        backend:
                          description: Where requests are counted.
                          type: object
                          x-kubernetes-preserve-unknown-fields: true
                          properties:
                            rateLimitService:
                              description: A server of Envoy's rate limit protocol, which proxies ask for each request.
                              type: object
                              x-kubernetes-preserve-unknown-fields: true
                              properties:
                                url:
                                  description: '`http://host:port`, or `https://` for TLS. Without one, the limit is divided
                                    among the healthy instances.'
                                  type: string
                                timeout:
                                  description: of one call; by default 20ms.
                                  type: string
                                limitOnServiceFail:
                                  description: if true, respond with status 500 when the call fails.
                                  type: boolean
              rules:
                type: array
                items:
                  description: Limits of inbound traffic.
                  type: object
                  x-kubernetes-preserve-unknown-fields: true
                  properties:
                    default:
                      description: A limit for all instances.
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                      properties:
                        http:
                          description: Limits of HTTP requests.
                          type: object
                          x-kubernetes-preserve-unknown-fields: true
                          properties:
                            disabled:
                              description: no limit.
                              type: boolean
                            requestRate:
                              description: A number per interval.
                              type: object
                              x-kubernetes-preserve-unknown-fields: true
                              properties:
                                num:
                                  description: how many all instances allow together.
                                  type: integer
                                interval:
                                  description: 1s, 1m, 1h or 24h.
                                  type: string
                            ratelimitOnRequest:
                              type: array
                              items:
                                description: Further limits for requests with certain values of a header.
                                type: object
                                x-kubernetes-preserve-unknown-fields: true
                                properties:
                                  kind:
                                    description: 'what is compared. One of: OnHeader.'
                                    type: string
                                  name:
                                    description: of the header.
                                    type: string
                                  limits:
                                    type: array
                                    items:
                                      description: The limit for one value.
                                      type: object
                                      x-kubernetes-preserve-unknown-fields: true
                                      properties:
                                        value:
                                          description: of the header.
                                          type: string
                                        requestRate:
                                          description: A number per interval.
                                          type: object
                                          x-kubernetes-preserve-unknown-fields: true
                                          properties:
                                            num:
                                              description: how many all instances allow together.
                                              type: integer
                                            interval:
                                              description: 1s, 1m, 1h or 24h.
                                              type: string
                            onRateLimit:
                              description: The response to requests over the limit.
                              type: object
                              x-kubernetes-preserve-unknown-fields: true
                              properties:
                                status:
                                  description: instead of 429.
                                  type: integer
                                headers:
                                  description: Headers of probes.
                                  type: object
                                  x-kubernetes-preserve-unknown-fields: true
                                  properties:
                                    set:
                                      type: array
                                      items:
                                        description: A header to send. Several values are separated by commas.
                                        type: object
                                        x-kubernetes-preserve-unknown-fields: true
                                        properties:
                                          name:
                                            description: of the header.
                                            type: string
                                          value:
                                            description: of the header.
                                            type: string
                                    add:
                                      type: array
                                      items:
                                        description: A header to send. Several values are separated by commas.
                                        type: object
                                        x-kubernetes-preserve-unknown-fields: true
                                        properties:
                                          name:
                                            description: of the header.
                                            type: string
                                          value:
                                            description: of the header.
                                            type: string
                        mode:
                          description: '`Shadow` only counts the requests over the limit; by default `Limit`. One of: Limit,
                            Shadow.'
                          type: string
                        backend:
                          description: Where requests are counted.
                          type: object
                          x-kubernetes-preserve-unknown-fields: true
                          properties:
                            rateLimitService:
                              description: A server of Envoy's rate limit protocol, which proxies ask for each request.
                              type: object
                              x-kubernetes-preserve-unknown-fields: true
                              properties:
                                url:
                                  description: '`http://host:port`, or `https://` for TLS. Without one, the limit is divided
                                    among the healthy instances.'
                                  type: string
                                timeout:
                                  description: of one call; by default 20ms.
                                  type: string
                                limitOnServiceFail:
                                  description: if true, respond with status 500 when the call fails.
                                  type: boolean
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
            description: Health checks of the selected proxies.
            type: object
            x-kubernetes-preserve-unknown-fields: true
            properties:
              targetRef:
                description: Selects proxies (top level), destinations (`to`) or sources (`from`).
                type: object
                x-kubernetes-preserve-unknown-fields: true
                properties:
                  kind:
                    description: 'what is selected; `Mesh` for all. One of: Dataplane, Mesh, MeshExternalService, MeshGateway,
                      MeshHTTPRoute, MeshMultiZoneService, MeshService, MeshServiceSubset, MeshSubset.'
                    type: string
                  name:
                    description: of one resource or service.
                    type: string
                  tags:
                    description: that inbounds or listeners must have.
                    type: object
                    additionalProperties:
                      type: string
                  mesh:
                    description: of the target.
                    type: string
                  proxyTypes:
                    description: only `Sidecar`, or only `Gateway`.
                    type: array
                    items:
                      type: string
                  namespace:
                    description: on Kubernetes.
                    type: string
                  labels:
                    description: selects all that have them, instead of `name`.
                    type: object
                    additionalProperties:
                      type: string
                  sectionName:
                    description: only the port or inbound with this name.
                    type: string
              to:
                type: array
                items:
                  description: Probes of one destination.
                  type: object
                  x-kubernetes-preserve-unknown-fields: true
                  properties:
                    targetRef:
                      description: Selects proxies (top level), destinations (`to`) or sources (`from`).
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                      properties:
                        kind:
                          description: 'what is selected; `Mesh` for all. One of: Dataplane, Mesh, MeshExternalService, MeshGateway,
                            MeshHTTPRoute, MeshMultiZoneService, MeshService, MeshServiceSubset, MeshSubset.'
                          type: string
                        name:
                          description: of one resource or service.
                          type: string
                        tags:
                          description: that inbounds or listeners must have.
                          type: object
                          additionalProperties:
                            type: string
                        mesh:
                          description: of the target.
                          type: string
                        proxyTypes:
                          description: only `Sidecar`, or only `Gateway`.
                          type: array
                          items:
                            type: string
                        namespace:
                          description: on Kubernetes.
                          type: string
                        labels:
                          description: selects all that have them, instead of `name`.
                          type: object
                          additionalProperties:
                            type: string
                        sectionName:
                          description: only the port or inbound with this name.
                          type: string
                    default:
                      description: The probes, and how their results are interpreted.
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                      properties:
                        interval:
                          description: between two probes.
                          type: string
                        timeout:
                          description: of one.
                          type: string
                        unhealthyThreshold:
                          description: failures in a row that make an endpoint unhealthy.
                          type: integer
                        healthyThreshold:
                          description: successes in a row that make it healthy.
                          type: integer
                        initialJitter:
                          description: the longest random delay of the first probe.
                          type: string
                        intervalJitter:
                          description: that of the others.
                          type: string
                        intervalJitterPercent:
                          description: the same, as a share of `interval`.
                          type: integer
                        healthyPanicThreshold:
                          description: if fewer percent are healthy, all get traffic.
                          x-kubernetes-preserve-unknown-fields: true
                        failTrafficOnPanic:
                          description: fail all requests instead.
                          type: boolean
                        eventLogPath:
                          description: a file for changes of health.
                          type: string
                        alwaysLogHealthCheckFailures:
                          description: log each failure there.
                          type: boolean
                        noTrafficInterval:
                          description: between two probes of a destination that was never called. Keep it above the duration
                            of the slowest probe, or Envoy may use a changed destination before it has found a healthy instance.
                          type: string
                        tcp:
                          description: Opens a connection; optionally sends and expects bytes (base64).
                          type: object
                          x-kubernetes-preserve-unknown-fields: true
                          properties:
                            disabled:
                              description: do not use this probe.
                              type: boolean
                            send:
                              description: bytes in base64.
                              type: string
                            receive:
                              description: blocks in base64 that the response must contain.
                              type: array
                              items:
                                type: string
                        http:
                          description: Sends a request.
                          type: object
                          x-kubernetes-preserve-unknown-fields: true
                          properties:
                            disabled:
                              description: do not use this probe.
                              type: boolean
                            path:
                              description: of the request.
                              type: string
                            requestHeadersToAdd:
                              description: Headers of probes.
                              type: object
                              x-kubernetes-preserve-unknown-fields: true
                              properties:
                                set:
                                  type: array
                                  items:
                                    description: A header to send. Several values are separated by commas.
                                    type: object
                                    x-kubernetes-preserve-unknown-fields: true
                                    properties:
                                      name:
                                        description: of the header.
                                        type: string
                                      value:
                                        description: of the header.
                                        type: string
                                add:
                                  type: array
                                  items:
                                    description: A header to send. Several values are separated by commas.
                                    type: object
                                    x-kubernetes-preserve-unknown-fields: true
                                    properties:
                                      name:
                                        description: of the header.
                                        type: string
                                      value:
                                        description: of the header.
                                        type: string
                            expectedStatuses:
                              description: those that count as healthy.
                              type: array
                              items:
                                type: integer
                        grpc:
                          description: Calls the gRPC health service.
                          type: object
                          x-kubernetes-preserve-unknown-fields: true
                          properties:
                            disabled:
                              description: do not use this probe.
                              type: boolean
                            serviceName:
                              description: about which it asks.
                              type: string
                            authority:
                              description: the header `:authority`.
                              type: string
                        reuseConnection:
                          description: keep it open between probes.
                          type: boolean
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
            description: Routes of HTTP requests that the selected proxies send.
            type: object
            x-kubernetes-preserve-unknown-fields: true
            properties:
              targetRef:
                description: Selects proxies (top level), destinations (`to`) or sources (`from`).
                type: object
                x-kubernetes-preserve-unknown-fields: true
                properties:
                  kind:
                    description: 'what is selected; `Mesh` for all. One of: Dataplane, Mesh, MeshExternalService, MeshGateway,
                      MeshHTTPRoute, MeshMultiZoneService, MeshService, MeshServiceSubset, MeshSubset.'
                    type: string
                  name:
                    description: of one resource or service.
                    type: string
                  tags:
                    description: that inbounds or listeners must have.
                    type: object
                    additionalProperties:
                      type: string
                  mesh:
                    description: of the target.
                    type: string
                  proxyTypes:
                    description: only `Sidecar`, or only `Gateway`.
                    type: array
                    items:
                      type: string
                  namespace:
                    description: on Kubernetes.
                    type: string
                  labels:
                    description: selects all that have them, instead of `name`.
                    type: object
                    additionalProperties:
                      type: string
                  sectionName:
                    description: only the port or inbound with this name.
                    type: string
              to:
                type: array
                items:
                  description: Routes of one destination.
                  type: object
                  x-kubernetes-preserve-unknown-fields: true
                  properties:
                    hostnames:
                      description: of a gateway, only these.
                      type: array
                      items:
                        type: string
                    targetRef:
                      description: Selects proxies (top level), destinations (`to`) or sources (`from`).
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                      properties:
                        kind:
                          description: 'what is selected; `Mesh` for all. One of: Dataplane, Mesh, MeshExternalService, MeshGateway,
                            MeshHTTPRoute, MeshMultiZoneService, MeshService, MeshServiceSubset, MeshSubset.'
                          type: string
                        name:
                          description: of one resource or service.
                          type: string
                        tags:
                          description: that inbounds or listeners must have.
                          type: object
                          additionalProperties:
                            type: string
                        mesh:
                          description: of the target.
                          type: string
                        proxyTypes:
                          description: only `Sidecar`, or only `Gateway`.
                          type: array
                          items:
                            type: string
                        namespace:
                          description: on Kubernetes.
                          type: string
                        labels:
                          description: selects all that have them, instead of `name`.
                          type: object
                          additionalProperties:
                            type: string
                        sectionName:
                          description: only the port or inbound with this name.
                          type: string
                    rules:
                      type: array
                      items:
                        description: Conditions on requests (any of the matches), and what happens to those that match.
                        type: object
                        x-kubernetes-preserve-unknown-fields: true
                        properties:
                          matches:
                            type: array
                            items:
                              description: A condition on requests; all given fields must match.
                              type: object
                              x-kubernetes-preserve-unknown-fields: true
                              properties:
                                path:
                                  description: A condition on the path.
                                  type: object
                                  x-kubernetes-preserve-unknown-fields: true
                                  properties:
                                    value:
                                      description: a path, or an expression.
                                      type: string
                                    type:
                                      description: 'how it is compared. One of: Exact, PathPrefix, RegularExpression.'
                                      type: string
                                method:
                                  description: 'of the request. One of: CONNECT, DELETE, GET, HEAD, OPTIONS, PATCH, POST,
                                    PUT, TRACE.'
                                  type: string
                                queryParams:
                                  type: array
                                  items:
                                    description: A condition on one query parameter.
                                    type: object
                                    x-kubernetes-preserve-unknown-fields: true
                                    properties:
                                      type:
                                        description: 'how it is compared. One of: Exact, RegularExpression.'
                                        type: string
                                      name:
                                        description: of the parameter.
                                        type: string
                                      value:
                                        description: of the parameter.
                                        type: string
                                headers:
                                  type: array
                                  items:
                                    description: A condition on a header.
                                    type: object
                                    x-kubernetes-preserve-unknown-fields: true
                                    properties:
                                      type:
                                        description: 'how it is compared. One of: Absent, Exact, Prefix, Present, RegularExpression.
                                          Default: ''Exact''.'
                                        type: string
                                      name:
                                        description: of the header.
                                        type: string
                                      value:
                                        description: of the header.
                                        type: string
                          default:
                            description: What happens to matching requests.
                            type: object
                            x-kubernetes-preserve-unknown-fields: true
                            properties:
                              filters:
                                type: array
                                items:
                                  description: One modification of requests or responses; `type` determines which field is
                                    set.
                                  type: object
                                  x-kubernetes-preserve-unknown-fields: true
                                  properties:
                                    type:
                                      description: 'the field that applies. One of: RequestHeaderModifier, RequestMirror,
                                        RequestRedirect, ResponseHeaderModifier, URLRewrite.'
                                      type: string
                                    requestHeaderModifier:
                                      description: 'Changes of headers: set, add or remove.'
                                      type: object
                                      x-kubernetes-preserve-unknown-fields: true
                                      properties:
                                        set:
                                          type: array
                                          items:
                                            description: A header to send. Several values are separated by commas.
                                            type: object
                                            x-kubernetes-preserve-unknown-fields: true
                                            properties:
                                              name:
                                                description: of the header.
                                                type: string
                                              value:
                                                description: of the header.
                                                type: string
                                        add:
                                          type: array
                                          items:
                                            description: A header to send. Several values are separated by commas.
                                            type: object
                                            x-kubernetes-preserve-unknown-fields: true
                                            properties:
                                              name:
                                                description: of the header.
                                                type: string
                                              value:
                                                description: of the header.
                                                type: string
                                        remove:
                                          description: names of headers.
                                          type: array
                                          items:
                                            type: string
                                    responseHeaderModifier:
                                      description: 'Changes of headers: set, add or remove.'
                                      type: object
                                      x-kubernetes-preserve-unknown-fields: true
                                      properties:
                                        set:
                                          type: array
                                          items:
                                            description: A header to send. Several values are separated by commas.
                                            type: object
                                            x-kubernetes-preserve-unknown-fields: true
                                            properties:
                                              name:
                                                description: of the header.
                                                type: string
                                              value:
                                                description: of the header.
                                                type: string
                                        add:
                                          type: array
                                          items:
                                            description: A header to send. Several values are separated by commas.
                                            type: object
                                            x-kubernetes-preserve-unknown-fields: true
                                            properties:
                                              name:
                                                description: of the header.
                                                type: string
                                              value:
                                                description: of the header.
                                                type: string
                                        remove:
                                          description: names of headers.
                                          type: array
                                          items:
                                            type: string
                                    requestRedirect:
                                      description: Responds with a redirect.
                                      type: object
                                      x-kubernetes-preserve-unknown-fields: true
                                      properties:
                                        scheme:
                                          description: 'of the new location. One of: http, https.'
                                          type: string
                                        hostname:
                                          description: of the new location.
                                          type: string
                                        path:
                                          description: How a path is rewritten.
                                          type: object
                                          x-kubernetes-preserve-unknown-fields: true
                                          properties:
                                            type:
                                              description: 'the field that applies. One of: ReplaceFullPath, ReplacePrefixMatch.'
                                              type: string
                                            replaceFullPath:
                                              description: the new path.
                                              type: string
                                            replacePrefixMatch:
                                              description: replaces the prefix that matched.
                                              type: string
                                        port:
                                          description: of the new location.
                                          type: integer
                                        statusCode:
                                          description: 'of the response. One of: 301, 302, 303, 307, 308. Default: 302.'
                                          type: integer
                                    urlRewrite:
                                      description: Rewrites host and path before the request is forwarded.
                                      type: object
                                      x-kubernetes-preserve-unknown-fields: true
                                      properties:
                                        hostname:
                                          description: the new header Host.
                                          type: string
                                        path:
                                          description: How a path is rewritten.
                                          type: object
                                          x-kubernetes-preserve-unknown-fields: true
                                          properties:
                                            type:
                                              description: 'the field that applies. One of: ReplaceFullPath, ReplacePrefixMatch.'
                                              type: string
                                            replaceFullPath:
                                              description: the new path.
                                              type: string
                                            replacePrefixMatch:
                                              description: replaces the prefix that matched.
                                              type: string
                                        hostToBackendHostname:
                                          description: take that of the endpoint instead.
                                          type: boolean
                                    requestMirror:
                                      description: Sends a copy of a percentage of the requests to another destination.
                                      type: object
                                      x-kubernetes-preserve-unknown-fields: true
                                      properties:
                                        percentage:
                                          description: of the requests.
                                          x-kubernetes-preserve-unknown-fields: true
                                        backendRef:
                                          description: A destination of a route, with its weight.
                                          type: object
                                          x-kubernetes-preserve-unknown-fields: true
                                          properties:
                                            kind:
                                              description: 'as in a targetRef. One of: Dataplane, Mesh, MeshExternalService,
                                                MeshGateway, MeshHTTPRoute, MeshMultiZoneService, MeshService, MeshServiceSubset,
                                                MeshSubset.'
                                              type: string
                                            name:
                                              description: as in a targetRef.
                                              type: string
                                            tags:
                                              description: as in a targetRef.
                                              type: object
                                              additionalProperties:
                                                type: string
                                            mesh:
                                              description: as in a targetRef.
                                              type: string
                                            proxyTypes:
                                              description: as in a targetRef.
                                              type: array
                                              items:
                                                type: string
                                            namespace:
                                              description: as in a targetRef.
                                              type: string
                                            labels:
                                              description: as in a targetRef.
                                              type: object
                                              additionalProperties:
                                                type: string
                                            sectionName:
                                              description: as in a targetRef.
                                              type: string
                                            weight:
                                              description: 'its share, relative to the sum of all weights. Default: 1.'
                                              type: integer
                                            port:
                                              description: of the service.
                                              type: integer
                              backendRefs:
                                type: array
                                items:
                                  description: A destination of a route, with its weight.
                                  type: object
                                  x-kubernetes-preserve-unknown-fields: true
                                  properties:
                                    kind:
                                      description: 'as in a targetRef. One of: Dataplane, Mesh, MeshExternalService, MeshGateway,
                                        MeshHTTPRoute, MeshMultiZoneService, MeshService, MeshServiceSubset, MeshSubset.'
                                      type: string
                                    name:
                                      description: as in a targetRef.
                                      type: string
                                    tags:
                                      description: as in a targetRef.
                                      type: object
                                      additionalProperties:
                                        type: string
                                    mesh:
                                      description: as in a targetRef.
                                      type: string
                                    proxyTypes:
                                      description: as in a targetRef.
                                      type: array
                                      items:
                                        type: string
                                    namespace:
                                      description: as in a targetRef.
                                      type: string
                                    labels:
                                      description: as in a targetRef.
                                      type: object
                                      additionalProperties:
                                        type: string
                                    sectionName:
                                      description: as in a targetRef.
                                      type: string
                                    weight:
                                      description: 'its share, relative to the sum of all weights. Default: 1.'
                                      type: integer
                                    port:
                                      description: of the service.
                                      type: integer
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
            description: Gives the selected proxies a SPIFFE identity.
            type: object
            x-kubernetes-preserve-unknown-fields: true
            properties:
              selector:
                type: object
                x-kubernetes-preserve-unknown-fields: true
                properties:
                  dataplane:
                    description: Selects resources that have all of the labels; an empty mapping selects everything.
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                    properties:
                      matchLabels:
                        description: their names and values.
                        type: object
                        additionalProperties:
                          type: string
              spiffeID:
                description: Templates for the parts of the SPIFFE ID.
                type: object
                x-kubernetes-preserve-unknown-fields: true
                properties:
                  trustDomain:
                    description: the part after `spiffe://`.
                    type: string
                  path:
                    description: the rest.
                    type: string
              provider:
                description: The issuer of certificates.
                type: object
                x-kubernetes-preserve-unknown-fields: true
                properties:
                  type:
                    description: 'the field that applies. One of: Bundled, Extension, Spire.'
                    type: string
                  bundled:
                    description: The control plane itself issues certificates.
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                    properties:
                      meshTrustCreation:
                        description: 'whether a MeshTrust for the CA is created. One of: Disabled, Enabled.'
                        type: string
                      insecureAllowSelfSigned:
                        description: accept a self-signed CA.
                        type: boolean
                      autogenerate:
                        type: object
                        x-kubernetes-preserve-unknown-fields: true
                        properties:
                          enabled:
                            description: the control plane creates the CA.
                            type: boolean
                      ca:
                        type: object
                        x-kubernetes-preserve-unknown-fields: true
                        properties:
                          certificate:
                            description: The source of a key or certificate.
                            type: object
                            x-kubernetes-preserve-unknown-fields: true
                            properties:
                              type:
                                description: 'the field that applies. One of: EnvVar, File, InsecureInline, Secret.'
                                type: string
                              file:
                                type: object
                                x-kubernetes-preserve-unknown-fields: true
                                properties:
                                  path:
                                    description: on the machines of the replicas.
                                    type: string
                              secretRef:
                                type: object
                                x-kubernetes-preserve-unknown-fields: true
                                properties:
                                  kind:
                                    description: 'of the Secret. One of: Secret.'
                                    type: string
                                  name:
                                    description: of the Secret.
                                    type: string
                              envVar:
                                type: object
                                x-kubernetes-preserve-unknown-fields: true
                                properties:
                                  name:
                                    description: of a variable of the replicas.
                                    type: string
                              insecureInline:
                                type: object
                                x-kubernetes-preserve-unknown-fields: true
                                properties:
                                  value:
                                    description: the data as text.
                                    type: string
                          privateKey:
                            description: The source of a key or certificate.
                            type: object
                            x-kubernetes-preserve-unknown-fields: true
                            properties:
                              type:
                                description: 'the field that applies. One of: EnvVar, File, InsecureInline, Secret.'
                                type: string
                              file:
                                type: object
                                x-kubernetes-preserve-unknown-fields: true
                                properties:
                                  path:
                                    description: on the machines of the replicas.
                                    type: string
                              secretRef:
                                type: object
                                x-kubernetes-preserve-unknown-fields: true
                                properties:
                                  kind:
                                    description: 'of the Secret. One of: Secret.'
                                    type: string
                                  name:
                                    description: of the Secret.
                                    type: string
                              envVar:
                                type: object
                                x-kubernetes-preserve-unknown-fields: true
                                properties:
                                  name:
                                    description: of a variable of the replicas.
                                    type: string
                              insecureInline:
                                type: object
                                x-kubernetes-preserve-unknown-fields: true
                                properties:
                                  value:
                                    description: the data as text.
                                    type: string
                      certificateParameters:
                        type: object
                        x-kubernetes-preserve-unknown-fields: true
                        properties:
                          expiry:
                            description: the lifetime of a certificate.
                            type: string
                  spire:
                    description: The SPIRE agent on the proxy's machine issues certificates.
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                    properties:
                      agent:
                        type: object
                        x-kubernetes-preserve-unknown-fields: true
                        properties:
                          timeout:
                            description: for connections to the agent.
                            type: string
                  extension:
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                    properties:
                      name:
                        description: of the extension.
                        type: string
                      config:
                        description: its settings.
                        x-kubernetes-preserve-unknown-fields: true
          status:
            description: What the control plane has observed. The condition Accepted says whether the resource is in effect.
            type: object
            x-kubernetes-preserve-unknown-fields: true
            properties:
              conditions:
                type: array
                items:
                  type: object
                  x-kubernetes-preserve-unknown-fields: true
                  properties:
                    type:
                      x-kubernetes-preserve-unknown-fields: true
                    status:
                      description: 'One of: False, True, Unknown.'
                      x-kubernetes-preserve-unknown-fields: true
                    reason:
                      x-kubernetes-preserve-unknown-fields: true
                    message:
                      x-kubernetes-preserve-unknown-fields: true
              trustDomain:
                description: as it was rendered when the identity first became ready; it does not change.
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
            description: The tokens that the selected proxies require. A selected port without HTTP refuses all connections.
            type: object
            x-kubernetes-preserve-unknown-fields: true
            properties:
              targetRef:
                description: Selects proxies (top level), destinations (`to`) or sources (`from`).
                type: object
                x-kubernetes-preserve-unknown-fields: true
                properties:
                  kind:
                    description: 'what is selected; `Mesh` for all. One of: Dataplane, Mesh, MeshExternalService, MeshGateway,
                      MeshHTTPRoute, MeshMultiZoneService, MeshService, MeshServiceSubset, MeshSubset.'
                    type: string
                  name:
                    description: of one resource or service.
                    type: string
                  tags:
                    description: that inbounds or listeners must have.
                    type: object
                    additionalProperties:
                      type: string
                  mesh:
                    description: of the target.
                    type: string
                  proxyTypes:
                    description: only `Sidecar`, or only `Gateway`.
                    type: array
                    items:
                      type: string
                  namespace:
                    description: on Kubernetes.
                    type: string
                  labels:
                    description: selects all that have them, instead of `name`.
                    type: object
                    additionalProperties:
                      type: string
                  sectionName:
                    description: only the port or inbound with this name.
                    type: string
              to:
                type: array
                items:
                  description: Tokens at the listeners of a builtin gateway.
                  type: object
                  x-kubernetes-preserve-unknown-fields: true
                  properties:
                    targetRef:
                      description: Selects proxies (top level), destinations (`to`) or sources (`from`).
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                      properties:
                        kind:
                          description: 'what is selected; `Mesh` for all. One of: Dataplane, Mesh, MeshExternalService, MeshGateway,
                            MeshHTTPRoute, MeshMultiZoneService, MeshService, MeshServiceSubset, MeshSubset.'
                          type: string
                        name:
                          description: of one resource or service.
                          type: string
                        tags:
                          description: that inbounds or listeners must have.
                          type: object
                          additionalProperties:
                            type: string
                        mesh:
                          description: of the target.
                          type: string
                        proxyTypes:
                          description: only `Sidecar`, or only `Gateway`.
                          type: array
                          items:
                            type: string
                        namespace:
                          description: on Kubernetes.
                          type: string
                        labels:
                          description: selects all that have them, instead of `name`.
                          type: object
                          additionalProperties:
                            type: string
                        sectionName:
                          description: only the port or inbound with this name.
                          type: string
                    default:
                      description: Whose tokens are accepted, and for which requests. The lists of a more specific policy
                        replace those of others.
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
                                description: the claim `iss`.
                                type: string
                              audiences:
                                description: the claim `aud` must have one of them.
                                type: array
                                items:
                                  type: string
                              jwks:
                                description: The public keys of an issuer, as a JSON Web Key Set.
                                type: object
                                x-kubernetes-preserve-unknown-fields: true
                                properties:
                                  inline:
                                    description: the key set itself.
                                    type: string
                                  url:
                                    description: where each proxy fetches it; `https`, or `http` on the loopback address.
                                    type: string
                                  caCert:
                                    description: the CA of that server in PEM, instead of the CAs of the proxy's host.
                                    type: string
                                  cacheDuration:
                                    description: after how long the keys are fetched again; by default 5m.
                                    type: string
                              forwardToken:
                                description: false removes the header `Authorization` from the request.
                                type: boolean
                              claimsToHeaders:
                                type: array
                                items:
                                  description: Passes a claim to the application.
                                  type: object
                                  x-kubernetes-preserve-unknown-fields: true
                                  properties:
                                    claim:
                                      description: its name; dots lead into objects.
                                      type: string
                                    header:
                                      description: begins with `x-`. A value that the client has sent is removed.
                                      type: string
                        allow:
                          description: a request must match one entry; without the list, each request with a valid token is
                            allowed.
                          type: array
                          items:
                            description: Requests that are allowed; all given conditions must hold.
                            type: object
                            x-kubernetes-preserve-unknown-fields: true
                            properties:
                              methods:
                                description: one of them.
                                type: array
                                items:
                                  description: 'One of: CONNECT, DELETE, GET, HEAD, OPTIONS, PATCH, POST, PUT, TRACE.'
                                  type: string
                              paths:
                                description: one of them.
                                type: array
                                items:
                                  description: A condition on the path, without the query.
                                  type: object
                                  x-kubernetes-preserve-unknown-fields: true
                                  properties:
                                    value:
                                      description: begins with a slash.
                                      type: string
                                    type:
                                      description: 'a prefix matches whole segments. One of: Exact, PathPrefix. Default: ''PathPrefix''.'
                                      type: string
                              claims:
                                description: all of them.
                                type: array
                                items:
                                  description: A condition on a claim.
                                  type: object
                                  x-kubernetes-preserve-unknown-fields: true
                                  properties:
                                    name:
                                      description: of the claim.
                                      type: string
                                    values:
                                      description: it must be one of these strings or Booleans, or a list with one of them;
                                        `scope` and `scp` are lists of words.
                                      type: array
                                      items:
                                        type: string
                                    within:
                                      description: the names of the objects that contain it, outermost first.
                                      type: array
                                      items:
                                        type: string
                              anonymous:
                                description: true if the request needs no token.
                                type: boolean
                        disabled:
                          description: no tokens are checked, whatever other policies say.
                          type: boolean
              rules:
                type: array
                items:
                  description: Tokens at inbounds.
                  type: object
                  x-kubernetes-preserve-unknown-fields: true
                  properties:
                    default:
                      description: Whose tokens are accepted, and for which requests. The lists of a more specific policy
                        replace those of others.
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
                                description: the claim `iss`.
                                type: string
                              audiences:
                                description: the claim `aud` must have one of them.
                                type: array
                                items:
                                  type: string
                              jwks:
                                description: The public keys of an issuer, as a JSON Web Key Set.
                                type: object
                                x-kubernetes-preserve-unknown-fields: true
                                properties:
                                  inline:
                                    description: the key set itself.
                                    type: string
                                  url:
                                    description: where each proxy fetches it; `https`, or `http` on the loopback address.
                                    type: string
                                  caCert:
                                    description: the CA of that server in PEM, instead of the CAs of the proxy's host.
                                    type: string
                                  cacheDuration:
                                    description: after how long the keys are fetched again; by default 5m.
                                    type: string
                              forwardToken:
                                description: false removes the header `Authorization` from the request.
                                type: boolean
                              claimsToHeaders:
                                type: array
                                items:
                                  description: Passes a claim to the application.
                                  type: object
                                  x-kubernetes-preserve-unknown-fields: true
                                  properties:
                                    claim:
                                      description: its name; dots lead into objects.
                                      type: string
                                    header:
                                      description: begins with `x-`. A value that the client has sent is removed.
                                      type: string
                        allow:
                          description: a request must match one entry; without the list, each request with a valid token is
                            allowed.
                          type: array
                          items:
                            description: Requests that are allowed; all given conditions must hold.
                            type: object
                            x-kubernetes-preserve-unknown-fields: true
                            properties:
                              methods:
                                description: one of them.
                                type: array
                                items:
                                  description: 'One of: CONNECT, DELETE, GET, HEAD, OPTIONS, PATCH, POST, PUT, TRACE.'
                                  type: string
                              paths:
                                description: one of them.
                                type: array
                                items:
                                  description: A condition on the path, without the query.
                                  type: object
                                  x-kubernetes-preserve-unknown-fields: true
                                  properties:
                                    value:
                                      description: begins with a slash.
                                      type: string
                                    type:
                                      description: 'a prefix matches whole segments. One of: Exact, PathPrefix. Default: ''PathPrefix''.'
                                      type: string
                              claims:
                                description: all of them.
                                type: array
                                items:
                                  description: A condition on a claim.
                                  type: object
                                  x-kubernetes-preserve-unknown-fields: true
                                  properties:
                                    name:
                                      description: of the claim.
                                      type: string
                                    values:
                                      description: it must be one of these strings or Booleans, or a list with one of them;
                                        `scope` and `scp` are lists of words.
                                      type: array
                                      items:
                                        type: string
                                    within:
                                      description: the names of the objects that contain it, outermost first.
                                      type: array
                                      items:
                                        type: string
                              anonymous:
                                description: true if the request needs no token.
                                type: boolean
                        disabled:
                          description: no tokens are checked, whatever other policies say.
                          type: boolean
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
            description: Load balancing of the selected proxies.
            type: object
            x-kubernetes-preserve-unknown-fields: true
            properties:
              targetRef:
                description: Selects proxies (top level), destinations (`to`) or sources (`from`).
                type: object
                x-kubernetes-preserve-unknown-fields: true
                properties:
                  kind:
                    description: 'what is selected; `Mesh` for all. One of: Dataplane, Mesh, MeshExternalService, MeshGateway,
                      MeshHTTPRoute, MeshMultiZoneService, MeshService, MeshServiceSubset, MeshSubset.'
                    type: string
                  name:
                    description: of one resource or service.
                    type: string
                  tags:
                    description: that inbounds or listeners must have.
                    type: object
                    additionalProperties:
                      type: string
                  mesh:
                    description: of the target.
                    type: string
                  proxyTypes:
                    description: only `Sidecar`, or only `Gateway`.
                    type: array
                    items:
                      type: string
                  namespace:
                    description: on Kubernetes.
                    type: string
                  labels:
                    description: selects all that have them, instead of `name`.
                    type: object
                    additionalProperties:
                      type: string
                  sectionName:
                    description: only the port or inbound with this name.
                    type: string
              to:
                type: array
                items:
                  description: Load balancing of one destination.
                  type: object
                  x-kubernetes-preserve-unknown-fields: true
                  properties:
                    targetRef:
                      description: Selects proxies (top level), destinations (`to`) or sources (`from`).
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                      properties:
                        kind:
                          description: 'what is selected; `Mesh` for all. One of: Dataplane, Mesh, MeshExternalService, MeshGateway,
                            MeshHTTPRoute, MeshMultiZoneService, MeshService, MeshServiceSubset, MeshSubset.'
                          type: string
                        name:
                          description: of one resource or service.
                          type: string
                        tags:
                          description: that inbounds or listeners must have.
                          type: object
                          additionalProperties:
                            type: string
                        mesh:
                          description: of the target.
                          type: string
                        proxyTypes:
                          description: only `Sidecar`, or only `Gateway`.
                          type: array
                          items:
                            type: string
                        namespace:
                          description: on Kubernetes.
                          type: string
                        labels:
                          description: selects all that have them, instead of `name`.
                          type: object
                          additionalProperties:
                            type: string
                        sectionName:
                          description: only the port or inbound with this name.
                          type: string
                    default:
                      description: The load balancer, hashing and locality awareness.
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                      properties:
                        localityAwareness:
                          description: Whether endpoints in the client's locality are preferred.
                          type: object
                          x-kubernetes-preserve-unknown-fields: true
                          properties:
                            disabled:
                              description: treat all zones alike.
                              type: boolean
                            localZone:
                              description: Preferences within the zone.
                              type: object
                              x-kubernetes-preserve-unknown-fields: true
                              properties:
                                affinityTags:
                                  type: array
                                  items:
                                    description: Prefers endpoints that have the client's value of this tag, by weight.
                                    type: object
                                    x-kubernetes-preserve-unknown-fields: true
                                    properties:
                                      key:
                                        description: the name of the tag.
                                        type: string
                                      weight:
                                        description: the share of these endpoints.
                                        type: integer
                            crossZone:
                              description: Traffic to other zones.
                              type: object
                              x-kubernetes-preserve-unknown-fields: true
                              properties:
                                failover:
                                  type: array
                                  items:
                                    description: Where traffic goes if the client's zone cannot serve it.
                                    type: object
                                    x-kubernetes-preserve-unknown-fields: true
                                    properties:
                                      from:
                                        description: The zones to whose clients a rule applies.
                                        type: object
                                        x-kubernetes-preserve-unknown-fields: true
                                        properties:
                                          zones:
                                            description: their names.
                                            type: array
                                            items:
                                              type: string
                                      to:
                                        description: The zones to which traffic fails over.
                                        type: object
                                        x-kubernetes-preserve-unknown-fields: true
                                        properties:
                                          type:
                                            description: 'how `zones` is read. One of: Any, AnyExcept, None, Only.'
                                            type: string
                                          zones:
                                            description: their names.
                                            type: array
                                            items:
                                              type: string
                                failoverThreshold:
                                  description: The percentage of healthy endpoints below which traffic fails over.
                                  type: object
                                  x-kubernetes-preserve-unknown-fields: true
                                  properties:
                                    percentage:
                                      description: from 0 to 100.
                                      x-kubernetes-preserve-unknown-fields: true
                        loadBalancer:
                          description: The algorithm; `type` determines which field is used.
                          type: object
                          x-kubernetes-preserve-unknown-fields: true
                          properties:
                            type:
                              description: 'its name. One of: LeastRequest, Maglev, Random, RingHash, RoundRobin.'
                              type: string
                            roundRobin:
                              description: Selects the endpoints in turn.
                              type: object
                              x-kubernetes-preserve-unknown-fields: true
                            leastRequest:
                              description: Selects the endpoint with the fewest requests among some random ones.
                              type: object
                              x-kubernetes-preserve-unknown-fields: true
                              properties:
                                choiceCount:
                                  description: how many random endpoints are compared.
                                  type: integer
                                activeRequestBias:
                                  description: how much open requests lower a weight.
                                  x-kubernetes-preserve-unknown-fields: true
                            ringHash:
                              description: Consistent hashing on a ring.
                              type: object
                              x-kubernetes-preserve-unknown-fields: true
                              properties:
                                hashFunction:
                                  description: 'places endpoints on the ring. One of: MurmurHash2, XXHash.'
                                  type: string
                                minRingSize:
                                  description: in entries; more spread the load more evenly.
                                  type: integer
                                maxRingSize:
                                  description: in entries; more spread the load more evenly.
                                  type: integer
                                hashPolicies:
                                  type: array
                                  items:
                                    description: The input of the hash; `type` determines which field is used.
                                    type: object
                                    x-kubernetes-preserve-unknown-fields: true
                                    properties:
                                      type:
                                        description: 'the field that applies. One of: Connection, Cookie, FilterState, Header,
                                          QueryParameter, SourceIP.'
                                        type: string
                                      terminal:
                                        description: if this one gives a hash, skip the following ones.
                                        type: boolean
                                      header:
                                        description: A header or query parameter.
                                        type: object
                                        x-kubernetes-preserve-unknown-fields: true
                                        properties:
                                          name:
                                            description: its name.
                                            type: string
                                      cookie:
                                        description: A cookie; it is created if it is absent and has a TTL.
                                        type: object
                                        x-kubernetes-preserve-unknown-fields: true
                                        properties:
                                          name:
                                            description: its name.
                                            type: string
                                          ttl:
                                            description: of one that is created.
                                            type: string
                                          path:
                                            description: of one that is created.
                                            type: string
                                      connection:
                                        description: The connection's source address.
                                        type: object
                                        x-kubernetes-preserve-unknown-fields: true
                                        properties:
                                          sourceIP:
                                            description: whether it is hashed.
                                            type: boolean
                                      queryParameter:
                                        description: A header or query parameter.
                                        type: object
                                        x-kubernetes-preserve-unknown-fields: true
                                        properties:
                                          name:
                                            description: its name.
                                            type: string
                                      filterState:
                                        description: A value that a filter has stored.
                                        type: object
                                        x-kubernetes-preserve-unknown-fields: true
                                        properties:
                                          key:
                                            description: its name.
                                            type: string
                            random:
                              description: Any.
                              type: object
                              x-kubernetes-preserve-unknown-fields: true
                            maglev:
                              description: Consistent hashing by Google's Maglev; the table size must be prime.
                              type: object
                              x-kubernetes-preserve-unknown-fields: true
                              properties:
                                tableSize:
                                  description: in entries.
                                  type: integer
                                hashPolicies:
                                  type: array
                                  items:
                                    description: The input of the hash; `type` determines which field is used.
                                    type: object
                                    x-kubernetes-preserve-unknown-fields: true
                                    properties:
                                      type:
                                        description: 'the field that applies. One of: Connection, Cookie, FilterState, Header,
                                          QueryParameter, SourceIP.'
                                        type: string
                                      terminal:
                                        description: if this one gives a hash, skip the following ones.
                                        type: boolean
                                      header:
                                        description: A header or query parameter.
                                        type: object
                                        x-kubernetes-preserve-unknown-fields: true
                                        properties:
                                          name:
                                            description: its name.
                                            type: string
                                      cookie:
                                        description: A cookie; it is created if it is absent and has a TTL.
                                        type: object
                                        x-kubernetes-preserve-unknown-fields: true
                                        properties:
                                          name:
                                            description: its name.
                                            type: string
                                          ttl:
                                            description: of one that is created.
                                            type: string
                                          path:
                                            description: of one that is created.
                                            type: string
                                      connection:
                                        description: The connection's source address.
                                        type: object
                                        x-kubernetes-preserve-unknown-fields: true
                                        properties:
                                          sourceIP:
                                            description: whether it is hashed.
                                            type: boolean
                                      queryParameter:
                                        description: A header or query parameter.
                                        type: object
                                        x-kubernetes-preserve-unknown-fields: true
                                        properties:
                                          name:
                                            description: its name.
                                            type: string
                                      filterState:
                                        description: A value that a filter has stored.
                                        type: object
                                        x-kubernetes-preserve-unknown-fields: true
                                        properties:
                                          key:
                                            description: its name.
                                            type: string
                        hashPolicies:
                          type: array
                          items:
                            description: The input of the hash; `type` determines which field is used.
                            type: object
                            x-kubernetes-preserve-unknown-fields: true
                            properties:
                              type:
                                description: 'the field that applies. One of: Connection, Cookie, FilterState, Header, QueryParameter,
                                  SourceIP.'
                                type: string
                              terminal:
                                description: if this one gives a hash, skip the following ones.
                                type: boolean
                              header:
                                description: A header or query parameter.
                                type: object
                                x-kubernetes-preserve-unknown-fields: true
                                properties:
                                  name:
                                    description: its name.
                                    type: string
                              cookie:
                                description: A cookie; it is created if it is absent and has a TTL.
                                type: object
                                x-kubernetes-preserve-unknown-fields: true
                                properties:
                                  name:
                                    description: its name.
                                    type: string
                                  ttl:
                                    description: of one that is created.
                                    type: string
                                  path:
                                    description: of one that is created.
                                    type: string
                              connection:
                                description: The connection's source address.
                                type: object
                                x-kubernetes-preserve-unknown-fields: true
                                properties:
                                  sourceIP:
                                    description: whether it is hashed.
                                    type: boolean
                              queryParameter:
                                description: A header or query parameter.
                                type: object
                                x-kubernetes-preserve-unknown-fields: true
                                properties:
                                  name:
                                    description: its name.
                                    type: string
                              filterState:
                                description: A value that a filter has stored.
                                type: object
                                x-kubernetes-preserve-unknown-fields: true
                                properties:
                                  key:
                                    description: its name.
                                    type: string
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
            description: Metrics of the selected proxies.
            type: object
            x-kubernetes-preserve-unknown-fields: true
            properties:
              targetRef:
                description: Selects proxies (top level), destinations (`to`) or sources (`from`).
                type: object
                x-kubernetes-preserve-unknown-fields: true
                properties:
                  kind:
                    description: 'what is selected; `Mesh` for all. One of: Dataplane, Mesh, MeshExternalService, MeshGateway,
                      MeshHTTPRoute, MeshMultiZoneService, MeshService, MeshServiceSubset, MeshSubset.'
                    type: string
                  name:
                    description: of one resource or service.
                    type: string
                  tags:
                    description: that inbounds or listeners must have.
                    type: object
                    additionalProperties:
                      type: string
                  mesh:
                    description: of the target.
                    type: string
                  proxyTypes:
                    description: only `Sidecar`, or only `Gateway`.
                    type: array
                    items:
                      type: string
                  namespace:
                    description: on Kubernetes.
                    type: string
                  labels:
                    description: selects all that have them, instead of `name`.
                    type: object
                    additionalProperties:
                      type: string
                  sectionName:
                    description: only the port or inbound with this name.
                    type: string
              default:
                description: The published metrics and their destinations.
                type: object
                x-kubernetes-preserve-unknown-fields: true
                properties:
                  sidecar:
                    description: Metrics of Envoy.
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                    properties:
                      profiles:
                        description: Which of Envoy's metrics are published.
                        type: object
                        x-kubernetes-preserve-unknown-fields: true
                        properties:
                          appendProfiles:
                            type: array
                            items:
                              description: A predefined selection of Envoy's metrics.
                              type: object
                              x-kubernetes-preserve-unknown-fields: true
                              properties:
                                name:
                                  description: 'which one. One of: All, Basic, None.'
                                  type: string
                          exclude:
                            type: array
                            items:
                              description: Selects metrics by their name.
                              type: object
                              x-kubernetes-preserve-unknown-fields: true
                              properties:
                                type:
                                  description: 'how it is compared. One of: Contains, Exact, Prefix, Regex.'
                                  type: string
                                match:
                                  description: a name, a part of it, or an expression.
                                  type: string
                          include:
                            type: array
                            items:
                              description: Selects metrics by their name.
                              type: object
                              x-kubernetes-preserve-unknown-fields: true
                              properties:
                                type:
                                  description: 'how it is compared. One of: Contains, Exact, Prefix, Regex.'
                                  type: string
                                match:
                                  description: a name, a part of it, or an expression.
                                  type: string
                      includeUnused:
                        description: also those that have never changed.
                        type: boolean
                  applications:
                    type: array
                    items:
                      description: Metrics of an application.
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                      properties:
                        name:
                          description: of the application.
                          type: string
                        path:
                          description: 'where the runner scrapes it. Default: ''/metrics''.'
                          type: string
                        address:
                          description: where the runner scrapes it.
                          type: string
                        port:
                          description: where the runner scrapes it.
                          type: integer
                  backends:
                    type: array
                    items:
                      description: One destination of metrics; `type` determines which field is used.
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                      properties:
                        type:
                          description: 'the field that applies. One of: OpenTelemetry, Prometheus.'
                          type: string
                        prometheus:
                          description: An endpoint that Prometheus scrapes.
                          type: object
                          x-kubernetes-preserve-unknown-fields: true
                          properties:
                            clientId:
                              description: only the Prometheus with this id discovers it.
                              type: string
                            port:
                              description: 'where the proxy publishes. Default: 5670.'
                              type: integer
                            path:
                              description: 'where the proxy publishes. Default: ''/metrics''.'
                              type: string
                            tls:
                              description: How the metrics endpoint is protected.
                              type: object
                              x-kubernetes-preserve-unknown-fields: true
                              properties:
                                mode:
                                  description: 'whose certificate it has, if any. One of: ActiveMTLSBackend, Disabled, ProvidedTLS.
                                    Default: ''Disabled''.'
                                  type: string
                        openTelemetry:
                          description: A collector to which metrics are pushed.
                          type: object
                          x-kubernetes-preserve-unknown-fields: true
                          properties:
                            endpoint:
                              description: 'its address, instead of `backendRef`. Default: ''''.'
                              type: string
                            backendRef:
                              description: Names a MeshOpenTelemetryBackend by its labels.
                              type: object
                              x-kubernetes-preserve-unknown-fields: true
                              properties:
                                kind:
                                  description: 'of the resource. One of: MeshOpenTelemetryBackend.'
                                  type: string
                                labels:
                                  description: of the resource.
                                  type: object
                                  additionalProperties:
                                    type: string
                            refreshInterval:
                              description: between two pushes.
                              type: string
          status:
            description: What the control plane has observed. The condition Accepted says whether the resource is in effect.
            type: object
            x-kubernetes-preserve-unknown-fields: true
            properties:
              conditions:
                type: array
                items:
                  description: Whether the telemetry backends that a policy names exist.
                  type: object
                  x-kubernetes-preserve-unknown-fields: true
                  properties:
                    type:
                      x-kubernetes-preserve-unknown-fields: true
                    status:
                      description: 'One of: False, True, Unknown.'
                      x-kubernetes-preserve-unknown-fields: true
                    reason:
                      x-kubernetes-preserve-unknown-fields: true
                    message:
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
            description: A destination that consists of MeshServices with the selector's labels, in any zone.
            type: object
            x-kubernetes-preserve-unknown-fields: true
            properties:
              selector:
                type: object
                x-kubernetes-preserve-unknown-fields: true
                properties:
                  meshService:
                    description: Selects resources that have all of the labels; an empty mapping selects everything.
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                    properties:
                      matchLabels:
                        description: their names and values.
                        type: object
                        additionalProperties:
                          type: string
              ports:
                type: array
                items:
                  description: A port of the service.
                  type: object
                  x-kubernetes-preserve-unknown-fields: true
                  properties:
                    name:
                      description: for `sectionName`.
                      type: string
                    port:
                      description: what callers use.
                      type: integer
                    appProtocol:
                      description: 'what callers use. Default: ''tcp''.'
                      type: string
          status:
            description: What the control plane has observed. The condition Accepted says whether the resource is in effect.
            type: object
            x-kubernetes-preserve-unknown-fields: true
            properties:
              addresses:
                type: array
                items:
                  type: object
                  x-kubernetes-preserve-unknown-fields: true
                  properties:
                    hostname:
                      x-kubernetes-preserve-unknown-fields: true
                    origin:
                      x-kubernetes-preserve-unknown-fields: true
                    hostnameGeneratorRef:
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                      properties:
                        coreName:
                          x-kubernetes-preserve-unknown-fields: true
              vips:
                type: array
                items:
                  type: object
                  x-kubernetes-preserve-unknown-fields: true
                  properties:
                    ip:
                      x-kubernetes-preserve-unknown-fields: true
              meshServices:
                type: array
                items:
                  type: object
                  x-kubernetes-preserve-unknown-fields: true
                  properties:
                    name:
                      x-kubernetes-preserve-unknown-fields: true
                    namespace:
                      x-kubernetes-preserve-unknown-fields: true
                    zone:
                      x-kubernetes-preserve-unknown-fields: true
                    mesh:
                      x-kubernetes-preserve-unknown-fields: true
              hostnameGenerators:
                type: array
                items:
                  type: object
                  x-kubernetes-preserve-unknown-fields: true
                  properties:
                    hostnameGeneratorRef:
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                      properties:
                        coreName:
                          x-kubernetes-preserve-unknown-fields: true
                    conditions:
                      type: array
                      items:
                        type: object
                        x-kubernetes-preserve-unknown-fields: true
                        properties:
                          type:
                            x-kubernetes-preserve-unknown-fields: true
                          status:
                            description: 'One of: False, True, Unknown.'
                            x-kubernetes-preserve-unknown-fields: true
                          reason:
                            x-kubernetes-preserve-unknown-fields: true
                          message:
                            x-kubernetes-preserve-unknown-fields: true
              conditions:
                type: array
                items:
                  type: object
                  x-kubernetes-preserve-unknown-fields: true
                  properties:
                    type:
                      x-kubernetes-preserve-unknown-fields: true
                    status:
                      description: 'One of: False, True, Unknown.'
                      x-kubernetes-preserve-unknown-fields: true
                    reason:
                      x-kubernetes-preserve-unknown-fields: true
                    message:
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
            description: The authorization of the HTTP requests to the selected proxies.
            type: object
            x-kubernetes-preserve-unknown-fields: true
            properties:
              targetRef:
                description: Selects proxies (top level), destinations (`to`) or sources (`from`).
                type: object
                x-kubernetes-preserve-unknown-fields: true
                properties:
                  kind:
                    description: 'what is selected; `Mesh` for all. One of: Dataplane, Mesh, MeshExternalService, MeshGateway,
                      MeshHTTPRoute, MeshMultiZoneService, MeshService, MeshServiceSubset, MeshSubset.'
                    type: string
                  name:
                    description: of one resource or service.
                    type: string
                  tags:
                    description: that inbounds or listeners must have.
                    type: object
                    additionalProperties:
                      type: string
                  mesh:
                    description: of the target.
                    type: string
                  proxyTypes:
                    description: only `Sidecar`, or only `Gateway`.
                    type: array
                    items:
                      type: string
                  namespace:
                    description: on Kubernetes.
                    type: string
                  labels:
                    description: selects all that have them, instead of `name`.
                    type: object
                    additionalProperties:
                      type: string
                  sectionName:
                    description: only the port or inbound with this name.
                    type: string
              default:
                description: The decision about requests.
                type: object
                x-kubernetes-preserve-unknown-fields: true
                properties:
                  appendPolicies:
                    description: joined with those of all other MeshOPAs of the proxy. In each package, `allow` must be true
                      and `deny` must not hold.
                    type: array
                    items:
                      description: One module of Rego, in the syntax of OPA 0.x or 1.x.
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                      properties:
                        rego:
                          description: its source.
                          type: object
                          x-kubernetes-preserve-unknown-fields: true
                          properties:
                            inlineString:
                              description: the text.
                              type: string
                            inline:
                              description: the text in base64.
                              type: string
                            secret:
                              description: the name of a Secret of the mesh.
                              type: string
                            type:
                              description: 'the form of 3.0, which names the field that applies. One of: InsecureInline, Secret.'
                              type: string
                            insecureInline:
                              type: object
                              x-kubernetes-preserve-unknown-fields: true
                              properties:
                                value:
                                  description: the text.
                                  type: string
                            secretRef:
                              type: object
                              x-kubernetes-preserve-unknown-fields: true
                              properties:
                                kind:
                                  description: 'of the Secret. One of: Secret.'
                                  type: string
                                name:
                                  description: of the Secret.
                                  type: string
                        ignoreDecision:
                          description: it is a library, whose `allow` and `deny` are no part of the decision.
                          type: boolean
                  agentConfig:
                    description: OPA's own configuration in YAML, such as for decision logs and bundles; that of the most
                      specific policy applies.
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                    properties:
                      inlineString:
                        description: the text.
                        type: string
                      inline:
                        description: the text in base64.
                        type: string
                      secret:
                        description: the name of a Secret of the mesh.
                        type: string
                      type:
                        description: 'the form of 3.0, which names the field that applies. One of: InsecureInline, Secret.'
                        type: string
                      insecureInline:
                        type: object
                        x-kubernetes-preserve-unknown-fields: true
                        properties:
                          value:
                            description: the text.
                            type: string
                      secretRef:
                        type: object
                        x-kubernetes-preserve-unknown-fields: true
                        properties:
                          kind:
                            description: 'of the Secret. One of: Secret.'
                            type: string
                          name:
                            description: of the Secret.
                            type: string
                  authConfig:
                    description: How the proxy asks OPA.
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                    properties:
                      onAgentFailure:
                        description: 'what happens to a request if OPA is absent, slow or fails; by default Deny. One of:
                          Allow, Deny.'
                        type: string
                      statusOnError:
                        description: the status of the response in that case; by default 403.
                        type: integer
                      timeout:
                        description: of one decision; by default 1s.
                        type: string
                      requestBody:
                        description: What OPA gets of the body of a request.
                        type: object
                        x-kubernetes-preserve-unknown-fields: true
                        properties:
                          maxSize:
                            description: bytes; a longer body is cut, and 0 (the default) sends none.
                            type: integer
                          sendRawBody:
                            description: in base64 as `rawBody`, instead of as text in `body`.
                            type: boolean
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
            description: An OpenTelemetry collector that policies refer to.
            type: object
            x-kubernetes-preserve-unknown-fields: true
            properties:
              endpoint:
                type: object
                x-kubernetes-preserve-unknown-fields: true
                properties:
                  address:
                    description: where the collector listens.
                    type: string
                  port:
                    description: where the collector listens.
                    type: integer
                  path:
                    description: a prefix, for HTTP.
                    type: string
              protocol:
                description: 'the transport of OTLP. One of: grpc, http.'
                type: string
              env:
                description: Whether the proxy's OTEL_* environment variables are used, and which settings take precedence.
                type: object
                x-kubernetes-preserve-unknown-fields: true
                properties:
                  mode:
                    description: 'whether they may or must be set. One of: Disabled, Optional, Required. Default: ''Optional''.'
                    type: string
                  precedence:
                    description: 'whether they or this resource win. One of: EnvFirst, ExplicitFirst. Default: ''EnvFirst''.'
                    type: string
                  allowSignalOverrides:
                    description: also use those for one signal.
                    type: boolean
          status:
            description: What the control plane has observed. The condition Accepted says whether the resource is in effect.
            type: object
            x-kubernetes-preserve-unknown-fields: true
            properties:
              conditions:
                type: array
                items:
                  type: object
                  x-kubernetes-preserve-unknown-fields: true
                  properties:
                    type:
                      x-kubernetes-preserve-unknown-fields: true
                    status:
                      description: 'One of: False, True, Unknown.'
                      x-kubernetes-preserve-unknown-fields: true
                    reason:
                      x-kubernetes-preserve-unknown-fields: true
                    message:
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
            description: Passthrough of the selected proxies.
            type: object
            x-kubernetes-preserve-unknown-fields: true
            properties:
              targetRef:
                description: Selects proxies (top level), destinations (`to`) or sources (`from`).
                type: object
                x-kubernetes-preserve-unknown-fields: true
                properties:
                  kind:
                    description: 'what is selected; `Mesh` for all. One of: Dataplane, Mesh, MeshExternalService, MeshGateway,
                      MeshHTTPRoute, MeshMultiZoneService, MeshService, MeshServiceSubset, MeshSubset.'
                    type: string
                  name:
                    description: of one resource or service.
                    type: string
                  tags:
                    description: that inbounds or listeners must have.
                    type: object
                    additionalProperties:
                      type: string
                  mesh:
                    description: of the target.
                    type: string
                  proxyTypes:
                    description: only `Sidecar`, or only `Gateway`.
                    type: array
                    items:
                      type: string
                  namespace:
                    description: on Kubernetes.
                    type: string
                  labels:
                    description: selects all that have them, instead of `name`.
                    type: object
                    additionalProperties:
                      type: string
                  sectionName:
                    description: only the port or inbound with this name.
                    type: string
              default:
                description: 'The allowed traffic: all, what matches, or none.'
                type: object
                x-kubernetes-preserve-unknown-fields: true
                properties:
                  passthroughMode:
                    description: 'which of the three. One of: All, Matched, None.'
                    type: string
                  appendMatch:
                    type: array
                    items:
                      description: A destination outside the mesh.
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                      properties:
                        type:
                          description: 'how `value` is read. One of: CIDR, Domain, IP.'
                          type: string
                        value:
                          description: a domain, an address, or a network.
                          type: string
                        port:
                          description: what callers use.
                          type: integer
                        protocol:
                          description: 'what callers use. One of: grpc, http, http2, mysql, tcp, tls. Default: ''tcp''.'
                          type: string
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
            description: Changes of the configuration of the selected proxies.
            type: object
            x-kubernetes-preserve-unknown-fields: true
            properties:
              targetRef:
                description: Selects proxies (top level), destinations (`to`) or sources (`from`).
                type: object
                x-kubernetes-preserve-unknown-fields: true
                properties:
                  kind:
                    description: 'what is selected; `Mesh` for all. One of: Dataplane, Mesh, MeshExternalService, MeshGateway,
                      MeshHTTPRoute, MeshMultiZoneService, MeshService, MeshServiceSubset, MeshSubset.'
                    type: string
                  name:
                    description: of one resource or service.
                    type: string
                  tags:
                    description: that inbounds or listeners must have.
                    type: object
                    additionalProperties:
                      type: string
                  mesh:
                    description: of the target.
                    type: string
                  proxyTypes:
                    description: only `Sidecar`, or only `Gateway`.
                    type: array
                    items:
                      type: string
                  namespace:
                    description: on Kubernetes.
                    type: string
                  labels:
                    description: selects all that have them, instead of `name`.
                    type: object
                    additionalProperties:
                      type: string
                  sectionName:
                    description: only the port or inbound with this name.
                    type: string
              default:
                description: Changes, in the order in which they are applied.
                type: object
                x-kubernetes-preserve-unknown-fields: true
                properties:
                  appendModifications:
                    type: array
                    items:
                      description: One change, of exactly one type of Envoy resource.
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                      properties:
                        cluster:
                          description: Adds, removes or changes clusters.
                          type: object
                          x-kubernetes-preserve-unknown-fields: true
                          properties:
                            match:
                              description: Selects clusters.
                              type: object
                              x-kubernetes-preserve-unknown-fields: true
                              properties:
                                origin:
                                  description: what it was derived for, such as `inbound`.
                                  type: string
                                name:
                                  description: in Envoy.
                                  type: string
                            operation:
                              description: 'what is done. One of: Add, Patch, Remove.'
                              type: string
                            value:
                              description: Envoy's Cluster, as YAML.
                              type: string
                            jsonPatches:
                              type: array
                              items:
                                description: One RFC 6902 operation (without `test`).
                                type: object
                                x-kubernetes-preserve-unknown-fields: true
                                properties:
                                  op:
                                    description: 'the operation. One of: add, copy, move, remove, replace.'
                                    type: string
                                  path:
                                    description: a JSON pointer to its target.
                                    type: string
                                  value:
                                    description: to add or replace.
                                    x-kubernetes-preserve-unknown-fields: true
                                  from:
                                    description: a pointer to what is moved or copied.
                                    type: string
                        listener:
                          description: Adds, removes or changes listeners.
                          type: object
                          x-kubernetes-preserve-unknown-fields: true
                          properties:
                            match:
                              description: Selects listeners.
                              type: object
                              x-kubernetes-preserve-unknown-fields: true
                              properties:
                                origin:
                                  description: what it was derived for, such as `inbound`.
                                  type: string
                                name:
                                  description: in Envoy.
                                  type: string
                                tags:
                                  description: in its metadata.
                                  type: object
                                  additionalProperties:
                                    type: string
                            operation:
                              description: 'what is done. One of: Add, Patch, Remove.'
                              type: string
                            value:
                              description: Envoy's Listener, as YAML.
                              type: string
                            jsonPatches:
                              type: array
                              items:
                                description: One RFC 6902 operation (without `test`).
                                type: object
                                x-kubernetes-preserve-unknown-fields: true
                                properties:
                                  op:
                                    description: 'the operation. One of: add, copy, move, remove, replace.'
                                    type: string
                                  path:
                                    description: a JSON pointer to its target.
                                    type: string
                                  value:
                                    description: to add or replace.
                                    x-kubernetes-preserve-unknown-fields: true
                                  from:
                                    description: a pointer to what is moved or copied.
                                    type: string
                        networkFilter:
                          description: Adds, removes or changes filters.
                          type: object
                          x-kubernetes-preserve-unknown-fields: true
                          properties:
                            match:
                              description: Selects filters, by their name and that of the listener.
                              type: object
                              x-kubernetes-preserve-unknown-fields: true
                              properties:
                                origin:
                                  description: select the listener.
                                  type: string
                                name:
                                  description: of the filter.
                                  type: string
                                listenerName:
                                  description: select the listener.
                                  type: string
                                listenerTags:
                                  description: select the listener.
                                  type: object
                                  additionalProperties:
                                    type: string
                            operation:
                              description: 'what is done. One of: AddAfter, AddBefore, AddFirst, AddLast, Patch, Remove.'
                              type: string
                            value:
                              description: Envoy's filter, as YAML.
                              type: string
                            jsonPatches:
                              type: array
                              items:
                                description: One RFC 6902 operation (without `test`).
                                type: object
                                x-kubernetes-preserve-unknown-fields: true
                                properties:
                                  op:
                                    description: 'the operation. One of: add, copy, move, remove, replace.'
                                    type: string
                                  path:
                                    description: a JSON pointer to its target.
                                    type: string
                                  value:
                                    description: to add or replace.
                                    x-kubernetes-preserve-unknown-fields: true
                                  from:
                                    description: a pointer to what is moved or copied.
                                    type: string
                        httpFilter:
                          description: Adds, removes or changes filters.
                          type: object
                          x-kubernetes-preserve-unknown-fields: true
                          properties:
                            match:
                              description: Selects filters, by their name and that of the listener.
                              type: object
                              x-kubernetes-preserve-unknown-fields: true
                              properties:
                                origin:
                                  description: select the listener.
                                  type: string
                                name:
                                  description: of the filter.
                                  type: string
                                listenerName:
                                  description: select the listener.
                                  type: string
                                listenerTags:
                                  description: select the listener.
                                  type: object
                                  additionalProperties:
                                    type: string
                            operation:
                              description: 'what is done. One of: AddAfter, AddBefore, AddFirst, AddLast, Patch, Remove.'
                              type: string
                            value:
                              description: Envoy's filter, as YAML.
                              type: string
                            jsonPatches:
                              type: array
                              items:
                                description: One RFC 6902 operation (without `test`).
                                type: object
                                x-kubernetes-preserve-unknown-fields: true
                                properties:
                                  op:
                                    description: 'the operation. One of: add, copy, move, remove, replace.'
                                    type: string
                                  path:
                                    description: a JSON pointer to its target.
                                    type: string
                                  value:
                                    description: to add or replace.
                                    x-kubernetes-preserve-unknown-fields: true
                                  from:
                                    description: a pointer to what is moved or copied.
                                    type: string
                        virtualHost:
                          description: Adds, removes or changes virtual hosts.
                          type: object
                          x-kubernetes-preserve-unknown-fields: true
                          properties:
                            match:
                              description: Selects virtual hosts.
                              type: object
                              x-kubernetes-preserve-unknown-fields: true
                              properties:
                                origin:
                                  description: what it was derived for, such as `inbound`.
                                  type: string
                                name:
                                  description: in Envoy.
                                  type: string
                                routeConfigurationName:
                                  description: in Envoy.
                                  type: string
                            operation:
                              description: 'what is done. One of: Add, Patch, Remove.'
                              type: string
                            value:
                              description: Envoy's VirtualHost, as YAML.
                              type: string
                            jsonPatches:
                              type: array
                              items:
                                description: One RFC 6902 operation (without `test`).
                                type: object
                                x-kubernetes-preserve-unknown-fields: true
                                properties:
                                  op:
                                    description: 'the operation. One of: add, copy, move, remove, replace.'
                                    type: string
                                  path:
                                    description: a JSON pointer to its target.
                                    type: string
                                  value:
                                    description: to add or replace.
                                    x-kubernetes-preserve-unknown-fields: true
                                  from:
                                    description: a pointer to what is moved or copied.
                                    type: string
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
            description: Rate limits of the selected proxies.
            type: object
            x-kubernetes-preserve-unknown-fields: true
            properties:
              targetRef:
                description: Selects proxies (top level), destinations (`to`) or sources (`from`).
                type: object
                x-kubernetes-preserve-unknown-fields: true
                properties:
                  kind:
                    description: 'what is selected; `Mesh` for all. One of: Dataplane, Mesh, MeshExternalService, MeshGateway,
                      MeshHTTPRoute, MeshMultiZoneService, MeshService, MeshServiceSubset, MeshSubset.'
                    type: string
                  name:
                    description: of one resource or service.
                    type: string
                  tags:
                    description: that inbounds or listeners must have.
                    type: object
                    additionalProperties:
                      type: string
                  mesh:
                    description: of the target.
                    type: string
                  proxyTypes:
                    description: only `Sidecar`, or only `Gateway`.
                    type: array
                    items:
                      type: string
                  namespace:
                    description: on Kubernetes.
                    type: string
                  labels:
                    description: selects all that have them, instead of `name`.
                    type: object
                    additionalProperties:
                      type: string
                  sectionName:
                    description: only the port or inbound with this name.
                    type: string
              from:
                type: array
                items:
                  description: Limits of inbound traffic.
                  type: object
                  x-kubernetes-preserve-unknown-fields: true
                  properties:
                    targetRef:
                      description: Selects proxies (top level), destinations (`to`) or sources (`from`).
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                      properties:
                        kind:
                          description: 'what is selected; `Mesh` for all. One of: Dataplane, Mesh, MeshExternalService, MeshGateway,
                            MeshHTTPRoute, MeshMultiZoneService, MeshService, MeshServiceSubset, MeshSubset.'
                          type: string
                        name:
                          description: of one resource or service.
                          type: string
                        tags:
                          description: that inbounds or listeners must have.
                          type: object
                          additionalProperties:
                            type: string
                        mesh:
                          description: of the target.
                          type: string
                        proxyTypes:
                          description: only `Sidecar`, or only `Gateway`.
                          type: array
                          items:
                            type: string
                        namespace:
                          description: on Kubernetes.
                          type: string
                        labels:
                          description: selects all that have them, instead of `name`.
                          type: object
                          additionalProperties:
                            type: string
                        sectionName:
                          description: only the port or inbound with this name.
                          type: string
                    default:
                      description: Rate limits.
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                      properties:
                        local:
                          description: Limits that each proxy applies on its own.
                          type: object
                          x-kubernetes-preserve-unknown-fields: true
                          properties:
                            http:
                              description: Limit of HTTP requests.
                              type: object
                              x-kubernetes-preserve-unknown-fields: true
                              properties:
                                disabled:
                                  description: no limit.
                                  type: boolean
                                requestRate:
                                  description: A number per interval.
                                  type: object
                                  x-kubernetes-preserve-unknown-fields: true
                                  properties:
                                    num:
                                      description: how many each proxy allows.
                                      type: integer
                                    interval:
                                      description: in which time.
                                      type: string
                                onRateLimit:
                                  description: The response to requests over the limit.
                                  type: object
                                  x-kubernetes-preserve-unknown-fields: true
                                  properties:
                                    status:
                                      description: instead of 429.
                                      type: integer
                                    headers:
                                      description: Headers of probes.
                                      type: object
                                      x-kubernetes-preserve-unknown-fields: true
                                      properties:
                                        set:
                                          type: array
                                          items:
                                            description: A header to send. Several values are separated by commas.
                                            type: object
                                            x-kubernetes-preserve-unknown-fields: true
                                            properties:
                                              name:
                                                description: of the header.
                                                type: string
                                              value:
                                                description: of the header.
                                                type: string
                                        add:
                                          type: array
                                          items:
                                            description: A header to send. Several values are separated by commas.
                                            type: object
                                            x-kubernetes-preserve-unknown-fields: true
                                            properties:
                                              name:
                                                description: of the header.
                                                type: string
                                              value:
                                                description: of the header.
                                                type: string
                            tcp:
                              description: Limit of connections.
                              type: object
                              x-kubernetes-preserve-unknown-fields: true
                              properties:
                                disabled:
                                  description: no limit.
                                  type: boolean
                                connectionRate:
                                  description: A number per interval.
                                  type: object
                                  x-kubernetes-preserve-unknown-fields: true
                                  properties:
                                    num:
                                      description: how many each proxy allows.
                                      type: integer
                                    interval:
                                      description: in which time.
                                      type: string
              to:
                type: array
                items:
                  description: Limits at a gateway.
                  type: object
                  x-kubernetes-preserve-unknown-fields: true
                  properties:
                    targetRef:
                      description: Selects proxies (top level), destinations (`to`) or sources (`from`).
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                      properties:
                        kind:
                          description: 'what is selected; `Mesh` for all. One of: Dataplane, Mesh, MeshExternalService, MeshGateway,
                            MeshHTTPRoute, MeshMultiZoneService, MeshService, MeshServiceSubset, MeshSubset.'
                          type: string
                        name:
                          description: of one resource or service.
                          type: string
                        tags:
                          description: that inbounds or listeners must have.
                          type: object
                          additionalProperties:
                            type: string
                        mesh:
                          description: of the target.
                          type: string
                        proxyTypes:
                          description: only `Sidecar`, or only `Gateway`.
                          type: array
                          items:
                            type: string
                        namespace:
                          description: on Kubernetes.
                          type: string
                        labels:
                          description: selects all that have them, instead of `name`.
                          type: object
                          additionalProperties:
                            type: string
                        sectionName:
                          description: only the port or inbound with this name.
                          type: string
                    default:
                      description: Rate limits.
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                      properties:
                        local:
                          description: Limits that each proxy applies on its own.
                          type: object
                          x-kubernetes-preserve-unknown-fields: true
                          properties:
                            http:
                              description: Limit of HTTP requests.
                              type: object
                              x-kubernetes-preserve-unknown-fields: true
                              properties:
                                disabled:
                                  description: no limit.
                                  type: boolean
                                requestRate:
                                  description: A number per interval.
                                  type: object
                                  x-kubernetes-preserve-unknown-fields: true
                                  properties:
                                    num:
                                      description: how many each proxy allows.
                                      type: integer
                                    interval:
                                      description: in which time.
                                      type: string
                                onRateLimit:
                                  description: The response to requests over the limit.
                                  type: object
                                  x-kubernetes-preserve-unknown-fields: true
                                  properties:
                                    status:
                                      description: instead of 429.
                                      type: integer
                                    headers:
                                      description: Headers of probes.
                                      type: object
                                      x-kubernetes-preserve-unknown-fields: true
                                      properties:
                                        set:
                                          type: array
                                          items:
                                            description: A header to send. Several values are separated by commas.
                                            type: object
                                            x-kubernetes-preserve-unknown-fields: true
                                            properties:
                                              name:
                                                description: of the header.
                                                type: string
                                              value:
                                                description: of the header.
                                                type: string
                                        add:
                                          type: array
                                          items:
                                            description: A header to send. Several values are separated by commas.
                                            type: object
                                            x-kubernetes-preserve-unknown-fields: true
                                            properties:
                                              name:
                                                description: of the header.
                                                type: string
                                              value:
                                                description: of the header.
                                                type: string
                            tcp:
                              description: Limit of connections.
                              type: object
                              x-kubernetes-preserve-unknown-fields: true
                              properties:
                                disabled:
                                  description: no limit.
                                  type: boolean
                                connectionRate:
                                  description: A number per interval.
                                  type: object
                                  x-kubernetes-preserve-unknown-fields: true
                                  properties:
                                    num:
                                      description: how many each proxy allows.
                                      type: integer
                                    interval:
                                      description: in which time.
                                      type: string
              rules:
                type: array
                items:
                  description: Limits of inbound traffic from some clients or from all.
                  type: object
                  x-kubernetes-preserve-unknown-fields: true
                  properties:
                    matches:
                      type: array
                      items:
                        description: The requests to which an inbound rule applies; all given conditions must hold.
                        type: object
                        x-kubernetes-preserve-unknown-fields: true
                        properties:
                          spiffeID:
                            description: Matches the identity of the client.
                            type: object
                            x-kubernetes-preserve-unknown-fields: true
                            properties:
                              type:
                                description: 'how it is compared. One of: Exact, Prefix.'
                                type: string
                              value:
                                description: such as `spiffe://default/web`.
                                type: string
                          sni:
                            description: Matches the server name that the client requested.
                            type: object
                            x-kubernetes-preserve-unknown-fields: true
                            properties:
                              type:
                                description: 'how it is compared. One of: Exact.'
                                type: string
                              value:
                                description: the name.
                                type: string
                    default:
                      description: Rate limits.
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                      properties:
                        local:
                          description: Limits that each proxy applies on its own.
                          type: object
                          x-kubernetes-preserve-unknown-fields: true
                          properties:
                            http:
                              description: Limit of HTTP requests.
                              type: object
                              x-kubernetes-preserve-unknown-fields: true
                              properties:
                                disabled:
                                  description: no limit.
                                  type: boolean
                                requestRate:
                                  description: A number per interval.
                                  type: object
                                  x-kubernetes-preserve-unknown-fields: true
                                  properties:
                                    num:
                                      description: how many each proxy allows.
                                      type: integer
                                    interval:
                                      description: in which time.
                                      type: string
                                onRateLimit:
                                  description: The response to requests over the limit.
                                  type: object
                                  x-kubernetes-preserve-unknown-fields: true
                                  properties:
                                    status:
                                      description: instead of 429.
                                      type: integer
                                    headers:
                                      description: Headers of probes.
                                      type: object
                                      x-kubernetes-preserve-unknown-fields: true
                                      properties:
                                        set:
                                          type: array
                                          items:
                                            description: A header to send. Several values are separated by commas.
                                            type: object
                                            x-kubernetes-preserve-unknown-fields: true
                                            properties:
                                              name:
                                                description: of the header.
                                                type: string
                                              value:
                                                description: of the header.
                                                type: string
                                        add:
                                          type: array
                                          items:
                                            description: A header to send. Several values are separated by commas.
                                            type: object
                                            x-kubernetes-preserve-unknown-fields: true
                                            properties:
                                              name:
                                                description: of the header.
                                                type: string
                                              value:
                                                description: of the header.
                                                type: string
                            tcp:
                              description: Limit of connections.
                              type: object
                              x-kubernetes-preserve-unknown-fields: true
                              properties:
                                disabled:
                                  description: no limit.
                                  type: boolean
                                connectionRate:
                                  description: A number per interval.
                                  type: object
                                  x-kubernetes-preserve-unknown-fields: true
                                  properties:
                                    num:
                                      description: how many each proxy allows.
                                      type: integer
                                    interval:
                                      description: in which time.
                                      type: string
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
            description: Retries of the selected proxies.
            type: object
            x-kubernetes-preserve-unknown-fields: true
            properties:
              targetRef:
                description: Selects proxies (top level), destinations (`to`) or sources (`from`).
                type: object
                x-kubernetes-preserve-unknown-fields: true
                properties:
                  kind:
                    description: 'what is selected; `Mesh` for all. One of: Dataplane, Mesh, MeshExternalService, MeshGateway,
                      MeshHTTPRoute, MeshMultiZoneService, MeshService, MeshServiceSubset, MeshSubset.'
                    type: string
                  name:
                    description: of one resource or service.
                    type: string
                  tags:
                    description: that inbounds or listeners must have.
                    type: object
                    additionalProperties:
                      type: string
                  mesh:
                    description: of the target.
                    type: string
                  proxyTypes:
                    description: only `Sidecar`, or only `Gateway`.
                    type: array
                    items:
                      type: string
                  namespace:
                    description: on Kubernetes.
                    type: string
                  labels:
                    description: selects all that have them, instead of `name`.
                    type: object
                    additionalProperties:
                      type: string
                  sectionName:
                    description: only the port or inbound with this name.
                    type: string
              to:
                type: array
                items:
                  description: Retries for one destination.
                  type: object
                  x-kubernetes-preserve-unknown-fields: true
                  properties:
                    targetRef:
                      description: Selects proxies (top level), destinations (`to`) or sources (`from`).
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                      properties:
                        kind:
                          description: 'what is selected; `Mesh` for all. One of: Dataplane, Mesh, MeshExternalService, MeshGateway,
                            MeshHTTPRoute, MeshMultiZoneService, MeshService, MeshServiceSubset, MeshSubset.'
                          type: string
                        name:
                          description: of one resource or service.
                          type: string
                        tags:
                          description: that inbounds or listeners must have.
                          type: object
                          additionalProperties:
                            type: string
                        mesh:
                          description: of the target.
                          type: string
                        proxyTypes:
                          description: only `Sidecar`, or only `Gateway`.
                          type: array
                          items:
                            type: string
                        namespace:
                          description: on Kubernetes.
                          type: string
                        labels:
                          description: selects all that have them, instead of `name`.
                          type: object
                          additionalProperties:
                            type: string
                        sectionName:
                          description: only the port or inbound with this name.
                          type: string
                    default:
                      description: Retries by protocol.
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                      properties:
                        tcp:
                          description: Connections.
                          type: object
                          x-kubernetes-preserve-unknown-fields: true
                          properties:
                            maxConnectAttempt:
                              description: how often the proxy tries to connect.
                              type: integer
                        http:
                          description: HTTP requests.
                          type: object
                          x-kubernetes-preserve-unknown-fields: true
                          properties:
                            numRetries:
                              description: attempts after the first.
                              type: integer
                            perTryTimeout:
                              description: of one attempt.
                              type: string
                            backOff:
                              description: The pause between attempts; it doubles up to the maximum.
                              type: object
                              x-kubernetes-preserve-unknown-fields: true
                              properties:
                                baseInterval:
                                  description: at first.
                                  type: string
                                maxInterval:
                                  description: the maximum.
                                  type: string
                            rateLimitedBackOff:
                              description: The pause after the server has signalled a rate limit.
                              type: object
                              x-kubernetes-preserve-unknown-fields: true
                              properties:
                                resetHeaders:
                                  type: array
                                  items:
                                    description: A response header that contains the time until the next attempt.
                                    type: object
                                    x-kubernetes-preserve-unknown-fields: true
                                    properties:
                                      name:
                                        description: of the header.
                                        type: string
                                      format:
                                        description: 'of its value. One of: Seconds, UnixTimestamp.'
                                        type: string
                                maxInterval:
                                  description: the longest that is accepted.
                                  type: string
                            retryOn:
                              description: conditions such as `GatewayError`, or statuses.
                              type: array
                              items:
                                type: string
                            retriableResponseHeaders:
                              type: array
                              items:
                                description: A condition on a header.
                                type: object
                                x-kubernetes-preserve-unknown-fields: true
                                properties:
                                  type:
                                    description: 'how it is compared. One of: Absent, Exact, Prefix, Present, RegularExpression.
                                      Default: ''Exact''.'
                                    type: string
                                  name:
                                    description: of the header.
                                    type: string
                                  value:
                                    description: of the header.
                                    type: string
                            retriableRequestHeaders:
                              type: array
                              items:
                                description: A condition on a header.
                                type: object
                                x-kubernetes-preserve-unknown-fields: true
                                properties:
                                  type:
                                    description: 'how it is compared. One of: Absent, Exact, Prefix, Present, RegularExpression.
                                      Default: ''Exact''.'
                                    type: string
                                  name:
                                    description: of the header.
                                    type: string
                                  value:
                                    description: of the header.
                                    type: string
                            hostSelection:
                              type: array
                              items:
                                description: The endpoints that the next attempt avoids.
                                type: object
                                x-kubernetes-preserve-unknown-fields: true
                                properties:
                                  predicate:
                                    description: 'which ones. One of: OmitHostsWithTags, OmitPreviousHosts, OmitPreviousPriorities.'
                                    type: string
                                  tags:
                                    description: for `OmitHostsWithTags`.
                                    type: object
                                    additionalProperties:
                                      type: string
                                  updateFrequency:
                                    description: 'for `OmitPreviousPriorities`, attempts per priority. Default: 2.'
                                    type: integer
                            hostSelectionMaxAttempts:
                              description: how often another endpoint is drawn.
                              type: integer
                        grpc:
                          description: gRPC calls.
                          type: object
                          x-kubernetes-preserve-unknown-fields: true
                          properties:
                            numRetries:
                              description: attempts after the first.
                              type: integer
                            perTryTimeout:
                              description: of one attempt.
                              type: string
                            backOff:
                              description: The pause between attempts; it doubles up to the maximum.
                              type: object
                              x-kubernetes-preserve-unknown-fields: true
                              properties:
                                baseInterval:
                                  description: at first.
                                  type: string
                                maxInterval:
                                  description: the maximum.
                                  type: string
                            rateLimitedBackOff:
                              description: The pause after the server has signalled a rate limit.
                              type: object
                              x-kubernetes-preserve-unknown-fields: true
                              properties:
                                resetHeaders:
                                  type: array
                                  items:
                                    description: A response header that contains the time until the next attempt.
                                    type: object
                                    x-kubernetes-preserve-unknown-fields: true
                                    properties:
                                      name:
                                        description: of the header.
                                        type: string
                                      format:
                                        description: 'of its value. One of: Seconds, UnixTimestamp.'
                                        type: string
                                maxInterval:
                                  description: the longest that is accepted.
                                  type: string
                            retryOn:
                              description: statuses such as `Unavailable`.
                              type: array
                              items:
                                description: 'One of: Canceled, DeadlineExceeded, Internal, ResourceExhausted, Unavailable.'
                                type: string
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
            description: The normal behaviour of the service that has this resource's name. It does not change any proxy.
            type: object
            x-kubernetes-preserve-unknown-fields: true
            properties:
              expectedStatuses:
                description: HTTP statuses that count as successes if the application sends them.
                type: array
                items:
                  type: integer
              expectedGrpcStatuses:
                description: the same for gRPC.
                type: array
                items:
                  description: 'One of: ABORTED, ALREADY_EXISTS, CANCELLED, DATA_LOSS, DEADLINE_EXCEEDED, FAILED_PRECONDITION,
                    INTERNAL, INVALID_ARGUMENT, NOT_FOUND, OUT_OF_RANGE, PERMISSION_DENIED, RESOURCE_EXHAUSTED, UNAUTHENTICATED,
                    UNAVAILABLE, UNIMPLEMENTED, UNKNOWN.'
                  type: string
              errorPercentage:
                description: up to this share of the calls may fail, for any reason; at most 50.
                type: number
              latencyP95:
                description: the service is not slow while 95% of its requests take at most this long.
                type: string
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
            description: 'A destination: ports served by the proxies that it selects.'
            type: object
            x-kubernetes-preserve-unknown-fields: true
            properties:
              state:
                description: 'whether it has a healthy proxy. One of: Available, Unavailable. Default: ''Unavailable''.'
                type: string
              selector:
                description: 'The proxies behind the service: by name, by labels, or by the tags of their inbounds.'
                type: object
                x-kubernetes-preserve-unknown-fields: true
                properties:
                  dataplaneTags:
                    description: that inbounds must have.
                    type: object
                    additionalProperties:
                      type: string
                  dataplaneRef:
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                    properties:
                      name:
                        description: of a Dataplane.
                        type: string
                  dataplaneLabels:
                    description: Selects resources that have all of the labels; an empty mapping selects everything.
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                    properties:
                      matchLabels:
                        description: their names and values.
                        type: object
                        additionalProperties:
                          type: string
              ports:
                type: array
                items:
                  description: A port of the service. `targetPort` is a port or the name of an inbound; absent, it is `port`.
                    An `appProtocol` that the proxies do not know, such as "https" or "kubernetes.io/ws", is proxied as TCP.
                  type: object
                  x-kubernetes-preserve-unknown-fields: true
                  properties:
                    name:
                      description: for `sectionName`.
                      type: string
                    port:
                      description: what callers use.
                      type: integer
                    targetPort:
                      description: the number or name of the inbound.
                      x-kubernetes-preserve-unknown-fields: true
                    appProtocol:
                      description: 'what callers use. Default: ''tcp''.'
                      type: string
              identities:
                type: array
                items:
                  description: What callers expect in its certificates.
                  type: object
                  x-kubernetes-preserve-unknown-fields: true
                  properties:
                    type:
                      description: 'how `value` is read. One of: ServiceTag, SpiffeID.'
                      type: string
                    value:
                      description: a service, or a SPIFFE ID.
                      type: string
          status:
            description: What the control plane has observed. The condition Accepted says whether the resource is in effect.
            type: object
            x-kubernetes-preserve-unknown-fields: true
            properties:
              addresses:
                type: array
                items:
                  type: object
                  x-kubernetes-preserve-unknown-fields: true
                  properties:
                    hostname:
                      x-kubernetes-preserve-unknown-fields: true
                    origin:
                      x-kubernetes-preserve-unknown-fields: true
                    hostnameGeneratorRef:
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                      properties:
                        coreName:
                          x-kubernetes-preserve-unknown-fields: true
              vips:
                type: array
                items:
                  type: object
                  x-kubernetes-preserve-unknown-fields: true
                  properties:
                    ip:
                      x-kubernetes-preserve-unknown-fields: true
              tls:
                type: object
                x-kubernetes-preserve-unknown-fields: true
                properties:
                  status:
                    description: 'One of: NotReady, Ready.'
                    x-kubernetes-preserve-unknown-fields: true
              hostnameGenerators:
                type: array
                items:
                  type: object
                  x-kubernetes-preserve-unknown-fields: true
                  properties:
                    hostnameGeneratorRef:
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                      properties:
                        coreName:
                          x-kubernetes-preserve-unknown-fields: true
                    conditions:
                      type: array
                      items:
                        type: object
                        x-kubernetes-preserve-unknown-fields: true
                        properties:
                          type:
                            x-kubernetes-preserve-unknown-fields: true
                          status:
                            description: 'One of: False, True, Unknown.'
                            x-kubernetes-preserve-unknown-fields: true
                          reason:
                            x-kubernetes-preserve-unknown-fields: true
                          message:
                            x-kubernetes-preserve-unknown-fields: true
              dataplaneProxies:
                type: object
                x-kubernetes-preserve-unknown-fields: true
                properties:
                  connected:
                    x-kubernetes-preserve-unknown-fields: true
                  healthy:
                    x-kubernetes-preserve-unknown-fields: true
                  total:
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
            description: Routes of connections that the selected proxies open.
            type: object
            x-kubernetes-preserve-unknown-fields: true
            properties:
              targetRef:
                description: Selects proxies (top level), destinations (`to`) or sources (`from`).
                type: object
                x-kubernetes-preserve-unknown-fields: true
                properties:
                  kind:
                    description: 'what is selected; `Mesh` for all. One of: Dataplane, Mesh, MeshExternalService, MeshGateway,
                      MeshHTTPRoute, MeshMultiZoneService, MeshService, MeshServiceSubset, MeshSubset.'
                    type: string
                  name:
                    description: of one resource or service.
                    type: string
                  tags:
                    description: that inbounds or listeners must have.
                    type: object
                    additionalProperties:
                      type: string
                  mesh:
                    description: of the target.
                    type: string
                  proxyTypes:
                    description: only `Sidecar`, or only `Gateway`.
                    type: array
                    items:
                      type: string
                  namespace:
                    description: on Kubernetes.
                    type: string
                  labels:
                    description: selects all that have them, instead of `name`.
                    type: object
                    additionalProperties:
                      type: string
                  sectionName:
                    description: only the port or inbound with this name.
                    type: string
              to:
                type: array
                items:
                  description: Routes of connections to one destination.
                  type: object
                  x-kubernetes-preserve-unknown-fields: true
                  properties:
                    targetRef:
                      description: Selects proxies (top level), destinations (`to`) or sources (`from`).
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                      properties:
                        kind:
                          description: 'what is selected; `Mesh` for all. One of: Dataplane, Mesh, MeshExternalService, MeshGateway,
                            MeshHTTPRoute, MeshMultiZoneService, MeshService, MeshServiceSubset, MeshSubset.'
                          type: string
                        name:
                          description: of one resource or service.
                          type: string
                        tags:
                          description: that inbounds or listeners must have.
                          type: object
                          additionalProperties:
                            type: string
                        mesh:
                          description: of the target.
                          type: string
                        proxyTypes:
                          description: only `Sidecar`, or only `Gateway`.
                          type: array
                          items:
                            type: string
                        namespace:
                          description: on Kubernetes.
                          type: string
                        labels:
                          description: selects all that have them, instead of `name`.
                          type: object
                          additionalProperties:
                            type: string
                        sectionName:
                          description: only the port or inbound with this name.
                          type: string
                    rules:
                      type: array
                      items:
                        description: The only rule of a destination.
                        type: object
                        x-kubernetes-preserve-unknown-fields: true
                        properties:
                          default:
                            description: The destinations, with their weights.
                            type: object
                            x-kubernetes-preserve-unknown-fields: true
                            properties:
                              backendRefs:
                                type: array
                                items:
                                  description: A destination of a route, with its weight.
                                  type: object
                                  x-kubernetes-preserve-unknown-fields: true
                                  properties:
                                    kind:
                                      description: 'as in a targetRef. One of: Dataplane, Mesh, MeshExternalService, MeshGateway,
                                        MeshHTTPRoute, MeshMultiZoneService, MeshService, MeshServiceSubset, MeshSubset.'
                                      type: string
                                    name:
                                      description: as in a targetRef.
                                      type: string
                                    tags:
                                      description: as in a targetRef.
                                      type: object
                                      additionalProperties:
                                        type: string
                                    mesh:
                                      description: as in a targetRef.
                                      type: string
                                    proxyTypes:
                                      description: as in a targetRef.
                                      type: array
                                      items:
                                        type: string
                                    namespace:
                                      description: as in a targetRef.
                                      type: string
                                    labels:
                                      description: as in a targetRef.
                                      type: object
                                      additionalProperties:
                                        type: string
                                    sectionName:
                                      description: as in a targetRef.
                                      type: string
                                    weight:
                                      description: 'its share, relative to the sum of all weights. Default: 1.'
                                      type: integer
                                    port:
                                      description: of the service.
                                      type: integer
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
            description: Timeouts of the selected proxies.
            type: object
            x-kubernetes-preserve-unknown-fields: true
            properties:
              targetRef:
                description: Selects proxies (top level), destinations (`to`) or sources (`from`).
                type: object
                x-kubernetes-preserve-unknown-fields: true
                properties:
                  kind:
                    description: 'what is selected; `Mesh` for all. One of: Dataplane, Mesh, MeshExternalService, MeshGateway,
                      MeshHTTPRoute, MeshMultiZoneService, MeshService, MeshServiceSubset, MeshSubset.'
                    type: string
                  name:
                    description: of one resource or service.
                    type: string
                  tags:
                    description: that inbounds or listeners must have.
                    type: object
                    additionalProperties:
                      type: string
                  mesh:
                    description: of the target.
                    type: string
                  proxyTypes:
                    description: only `Sidecar`, or only `Gateway`.
                    type: array
                    items:
                      type: string
                  namespace:
                    description: on Kubernetes.
                    type: string
                  labels:
                    description: selects all that have them, instead of `name`.
                    type: object
                    additionalProperties:
                      type: string
                  sectionName:
                    description: only the port or inbound with this name.
                    type: string
              to:
                type: array
                items:
                  description: Timeouts for one destination.
                  type: object
                  x-kubernetes-preserve-unknown-fields: true
                  properties:
                    targetRef:
                      description: Selects proxies (top level), destinations (`to`) or sources (`from`).
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                      properties:
                        kind:
                          description: 'what is selected; `Mesh` for all. One of: Dataplane, Mesh, MeshExternalService, MeshGateway,
                            MeshHTTPRoute, MeshMultiZoneService, MeshService, MeshServiceSubset, MeshSubset.'
                          type: string
                        name:
                          description: of one resource or service.
                          type: string
                        tags:
                          description: that inbounds or listeners must have.
                          type: object
                          additionalProperties:
                            type: string
                        mesh:
                          description: of the target.
                          type: string
                        proxyTypes:
                          description: only `Sidecar`, or only `Gateway`.
                          type: array
                          items:
                            type: string
                        namespace:
                          description: on Kubernetes.
                          type: string
                        labels:
                          description: selects all that have them, instead of `name`.
                          type: object
                          additionalProperties:
                            type: string
                        sectionName:
                          description: only the port or inbound with this name.
                          type: string
                    default:
                      description: Timeouts of connections and of HTTP.
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                      properties:
                        connectionTimeout:
                          description: to open a connection.
                          type: string
                        idleTimeout:
                          description: of a connection without traffic.
                          type: string
                        http:
                          description: Timeouts of HTTP requests, streams and their connections. Zero disables one.
                          type: object
                          x-kubernetes-preserve-unknown-fields: true
                          properties:
                            requestTimeout:
                              description: from the end of a request to the end of its response, with retries.
                              type: string
                            streamIdleTimeout:
                              description: of a request without activity.
                              type: string
                            maxStreamDuration:
                              description: of a request in all.
                              type: string
                            maxConnectionDuration:
                              description: after which a connection is drained.
                              type: string
                            requestHeadersTimeout:
                              description: to receive the headers.
                              type: string
              from:
                type: array
                items:
                  description: Timeouts for inbound traffic.
                  type: object
                  x-kubernetes-preserve-unknown-fields: true
                  properties:
                    targetRef:
                      description: Selects proxies (top level), destinations (`to`) or sources (`from`).
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                      properties:
                        kind:
                          description: 'what is selected; `Mesh` for all. One of: Dataplane, Mesh, MeshExternalService, MeshGateway,
                            MeshHTTPRoute, MeshMultiZoneService, MeshService, MeshServiceSubset, MeshSubset.'
                          type: string
                        name:
                          description: of one resource or service.
                          type: string
                        tags:
                          description: that inbounds or listeners must have.
                          type: object
                          additionalProperties:
                            type: string
                        mesh:
                          description: of the target.
                          type: string
                        proxyTypes:
                          description: only `Sidecar`, or only `Gateway`.
                          type: array
                          items:
                            type: string
                        namespace:
                          description: on Kubernetes.
                          type: string
                        labels:
                          description: selects all that have them, instead of `name`.
                          type: object
                          additionalProperties:
                            type: string
                        sectionName:
                          description: only the port or inbound with this name.
                          type: string
                    default:
                      description: Timeouts of connections and of HTTP.
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                      properties:
                        connectionTimeout:
                          description: to open a connection.
                          type: string
                        idleTimeout:
                          description: of a connection without traffic.
                          type: string
                        http:
                          description: Timeouts of HTTP requests, streams and their connections. Zero disables one.
                          type: object
                          x-kubernetes-preserve-unknown-fields: true
                          properties:
                            requestTimeout:
                              description: from the end of a request to the end of its response, with retries.
                              type: string
                            streamIdleTimeout:
                              description: of a request without activity.
                              type: string
                            maxStreamDuration:
                              description: of a request in all.
                              type: string
                            maxConnectionDuration:
                              description: after which a connection is drained.
                              type: string
                            requestHeadersTimeout:
                              description: to receive the headers.
                              type: string
              rules:
                type: array
                items:
                  description: Timeouts for inbound traffic from some clients or from all.
                  type: object
                  x-kubernetes-preserve-unknown-fields: true
                  properties:
                    matches:
                      type: array
                      items:
                        description: The requests to which an inbound rule applies; all given conditions must hold.
                        type: object
                        x-kubernetes-preserve-unknown-fields: true
                        properties:
                          spiffeID:
                            description: Matches the identity of the client.
                            type: object
                            x-kubernetes-preserve-unknown-fields: true
                            properties:
                              type:
                                description: 'how it is compared. One of: Exact, Prefix.'
                                type: string
                              value:
                                description: such as `spiffe://default/web`.
                                type: string
                          sni:
                            description: Matches the server name that the client requested.
                            type: object
                            x-kubernetes-preserve-unknown-fields: true
                            properties:
                              type:
                                description: 'how it is compared. One of: Exact.'
                                type: string
                              value:
                                description: the name.
                                type: string
                    default:
                      description: Timeouts of connections and of HTTP.
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                      properties:
                        connectionTimeout:
                          description: to open a connection.
                          type: string
                        idleTimeout:
                          description: of a connection without traffic.
                          type: string
                        http:
                          description: Timeouts of HTTP requests, streams and their connections. Zero disables one.
                          type: object
                          x-kubernetes-preserve-unknown-fields: true
                          properties:
                            requestTimeout:
                              description: from the end of a request to the end of its response, with retries.
                              type: string
                            streamIdleTimeout:
                              description: of a request without activity.
                              type: string
                            maxStreamDuration:
                              description: of a request in all.
                              type: string
                            maxConnectionDuration:
                              description: after which a connection is drained.
                              type: string
                            requestHeadersTimeout:
                              description: to receive the headers.
                              type: string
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
            description: TLS of the selected proxies.
            type: object
            x-kubernetes-preserve-unknown-fields: true
            properties:
              targetRef:
                description: Selects proxies (top level), destinations (`to`) or sources (`from`).
                type: object
                x-kubernetes-preserve-unknown-fields: true
                properties:
                  kind:
                    description: 'what is selected; `Mesh` for all. One of: Dataplane, Mesh, MeshExternalService, MeshGateway,
                      MeshHTTPRoute, MeshMultiZoneService, MeshService, MeshServiceSubset, MeshSubset.'
                    type: string
                  name:
                    description: of one resource or service.
                    type: string
                  tags:
                    description: that inbounds or listeners must have.
                    type: object
                    additionalProperties:
                      type: string
                  mesh:
                    description: of the target.
                    type: string
                  proxyTypes:
                    description: only `Sidecar`, or only `Gateway`.
                    type: array
                    items:
                      type: string
                  namespace:
                    description: on Kubernetes.
                    type: string
                  labels:
                    description: selects all that have them, instead of `name`.
                    type: object
                    additionalProperties:
                      type: string
                  sectionName:
                    description: only the port or inbound with this name.
                    type: string
              from:
                type: array
                items:
                  description: TLS of inbound traffic.
                  type: object
                  x-kubernetes-preserve-unknown-fields: true
                  properties:
                    targetRef:
                      description: Selects proxies (top level), destinations (`to`) or sources (`from`).
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                      properties:
                        kind:
                          description: 'what is selected; `Mesh` for all. One of: Dataplane, Mesh, MeshExternalService, MeshGateway,
                            MeshHTTPRoute, MeshMultiZoneService, MeshService, MeshServiceSubset, MeshSubset.'
                          type: string
                        name:
                          description: of one resource or service.
                          type: string
                        tags:
                          description: that inbounds or listeners must have.
                          type: object
                          additionalProperties:
                            type: string
                        mesh:
                          description: of the target.
                          type: string
                        proxyTypes:
                          description: only `Sidecar`, or only `Gateway`.
                          type: array
                          items:
                            type: string
                        namespace:
                          description: on Kubernetes.
                          type: string
                        labels:
                          description: selects all that have them, instead of `name`.
                          type: object
                          additionalProperties:
                            type: string
                        sectionName:
                          description: only the port or inbound with this name.
                          type: string
                    default:
                      description: Mode, versions and ciphers.
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                      properties:
                        tlsVersion:
                          description: The minimum and maximum protocol version.
                          type: object
                          x-kubernetes-preserve-unknown-fields: true
                          properties:
                            min:
                              description: 'the oldest. One of: TLS10, TLS11, TLS12, TLS13, TLSAuto. Default: ''TLSAuto''.'
                              type: string
                            max:
                              description: 'the newest. One of: TLS10, TLS11, TLS12, TLS13, TLSAuto. Default: ''TLSAuto''.'
                              type: string
                        tlsCiphers:
                          description: for TLS 1.2.
                          type: array
                          items:
                            type: string
                        mode:
                          description: '`Permissive` also accepts clients without TLS. One of: Permissive, Strict.'
                          type: string
              rules:
                type: array
                items:
                  description: TLS of inbound traffic.
                  type: object
                  x-kubernetes-preserve-unknown-fields: true
                  properties:
                    default:
                      description: Mode, versions and ciphers.
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                      properties:
                        tlsVersion:
                          description: The minimum and maximum protocol version.
                          type: object
                          x-kubernetes-preserve-unknown-fields: true
                          properties:
                            min:
                              description: 'the oldest. One of: TLS10, TLS11, TLS12, TLS13, TLSAuto. Default: ''TLSAuto''.'
                              type: string
                            max:
                              description: 'the newest. One of: TLS10, TLS11, TLS12, TLS13, TLSAuto. Default: ''TLSAuto''.'
                              type: string
                        tlsCiphers:
                          description: for TLS 1.2.
                          type: array
                          items:
                            type: string
                        mode:
                          description: '`Permissive` also accepts clients without TLS. One of: Permissive, Strict.'
                          type: string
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
            description: Tracing of the selected proxies.
            type: object
            x-kubernetes-preserve-unknown-fields: true
            properties:
              targetRef:
                description: Selects proxies (top level), destinations (`to`) or sources (`from`).
                type: object
                x-kubernetes-preserve-unknown-fields: true
                properties:
                  kind:
                    description: 'what is selected; `Mesh` for all. One of: Dataplane, Mesh, MeshExternalService, MeshGateway,
                      MeshHTTPRoute, MeshMultiZoneService, MeshService, MeshServiceSubset, MeshSubset.'
                    type: string
                  name:
                    description: of one resource or service.
                    type: string
                  tags:
                    description: that inbounds or listeners must have.
                    type: object
                    additionalProperties:
                      type: string
                  mesh:
                    description: of the target.
                    type: string
                  proxyTypes:
                    description: only `Sidecar`, or only `Gateway`.
                    type: array
                    items:
                      type: string
                  namespace:
                    description: on Kubernetes.
                    type: string
                  labels:
                    description: selects all that have them, instead of `name`.
                    type: object
                    additionalProperties:
                      type: string
                  sectionName:
                    description: only the port or inbound with this name.
                    type: string
              default:
                description: The backend (at most one), sampling, and tags.
                type: object
                x-kubernetes-preserve-unknown-fields: true
                properties:
                  backends:
                    type: array
                    items:
                      description: The destination of spans; `type` determines which field is used.
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                      properties:
                        type:
                          description: 'the field that applies. One of: Datadog, OpenTelemetry, Zipkin.'
                          type: string
                        zipkin:
                          description: A Zipkin collector.
                          type: object
                          x-kubernetes-preserve-unknown-fields: true
                          properties:
                            url:
                              description: to which spans are sent.
                              type: string
                            traceId128bit:
                              description: instead of 64 bits.
                              type: boolean
                            apiVersion:
                              description: 'the encoding. One of: httpJson, httpProto. Default: ''httpJson''.'
                              type: string
                            sharedSpanContext:
                              description: 'client and server use the same span id. Default: True.'
                              type: boolean
                        datadog:
                          description: A Datadog agent.
                          type: object
                          x-kubernetes-preserve-unknown-fields: true
                          properties:
                            url:
                              description: to which spans are sent.
                              type: string
                            splitService:
                              description: 'a service name for each direction and destination. Default: False.'
                              type: boolean
                        openTelemetry:
                          description: 'An OpenTelemetry collector: an address, or a backend resource.'
                          type: object
                          x-kubernetes-preserve-unknown-fields: true
                          properties:
                            endpoint:
                              description: 'the address. Default: ''''.'
                              type: string
                            backendRef:
                              description: Names a MeshOpenTelemetryBackend by its labels.
                              type: object
                              x-kubernetes-preserve-unknown-fields: true
                              properties:
                                kind:
                                  description: 'of the resource. One of: MeshOpenTelemetryBackend.'
                                  type: string
                                labels:
                                  description: of the resource.
                                  type: object
                                  additionalProperties:
                                    type: string
                  sampling:
                    description: 'Percentages of traced requests: overall, client-sampled, and random. A caller''s own decision
                      stands.'
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                    properties:
                      overall:
                        description: a limit after the other two.
                        x-kubernetes-preserve-unknown-fields: true
                      client:
                        description: of those with `x-client-trace-id`.
                        x-kubernetes-preserve-unknown-fields: true
                      random:
                        description: of all others.
                        x-kubernetes-preserve-unknown-fields: true
                  tags:
                    type: array
                    items:
                      description: A tag that is added to spans.
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                      properties:
                        name:
                          description: of the tag.
                          type: string
                        literal:
                          description: a fixed value.
                          type: string
                        header:
                          description: A tag whose value comes from a header.
                          type: object
                          x-kubernetes-preserve-unknown-fields: true
                          properties:
                            name:
                              description: of the header.
                              type: string
                            default:
                              description: if it is absent.
                              type: string
          status:
            description: What the control plane has observed. The condition Accepted says whether the resource is in effect.
            type: object
            x-kubernetes-preserve-unknown-fields: true
            properties:
              conditions:
                type: array
                items:
                  description: Whether the telemetry backends that a policy names exist.
                  type: object
                  x-kubernetes-preserve-unknown-fields: true
                  properties:
                    type:
                      x-kubernetes-preserve-unknown-fields: true
                    status:
                      description: 'One of: False, True, Unknown.'
                      x-kubernetes-preserve-unknown-fields: true
                    reason:
                      x-kubernetes-preserve-unknown-fields: true
                    message:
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
            description: Permissions at the selected proxies.
            type: object
            x-kubernetes-preserve-unknown-fields: true
            properties:
              targetRef:
                description: Selects proxies (top level), destinations (`to`) or sources (`from`).
                type: object
                x-kubernetes-preserve-unknown-fields: true
                properties:
                  kind:
                    description: 'what is selected; `Mesh` for all. One of: Dataplane, Mesh, MeshExternalService, MeshGateway,
                      MeshHTTPRoute, MeshMultiZoneService, MeshService, MeshServiceSubset, MeshSubset.'
                    type: string
                  name:
                    description: of one resource or service.
                    type: string
                  tags:
                    description: that inbounds or listeners must have.
                    type: object
                    additionalProperties:
                      type: string
                  mesh:
                    description: of the target.
                    type: string
                  proxyTypes:
                    description: only `Sidecar`, or only `Gateway`.
                    type: array
                    items:
                      type: string
                  namespace:
                    description: on Kubernetes.
                    type: string
                  labels:
                    description: selects all that have them, instead of `name`.
                    type: object
                    additionalProperties:
                      type: string
                  sectionName:
                    description: only the port or inbound with this name.
                    type: string
              from:
                type: array
                items:
                  description: Clients, and the action for their traffic.
                  type: object
                  x-kubernetes-preserve-unknown-fields: true
                  properties:
                    targetRef:
                      description: Selects proxies (top level), destinations (`to`) or sources (`from`).
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                      properties:
                        kind:
                          description: 'what is selected; `Mesh` for all. One of: Dataplane, Mesh, MeshExternalService, MeshGateway,
                            MeshHTTPRoute, MeshMultiZoneService, MeshService, MeshServiceSubset, MeshSubset.'
                          type: string
                        name:
                          description: of one resource or service.
                          type: string
                        tags:
                          description: that inbounds or listeners must have.
                          type: object
                          additionalProperties:
                            type: string
                        mesh:
                          description: of the target.
                          type: string
                        proxyTypes:
                          description: only `Sidecar`, or only `Gateway`.
                          type: array
                          items:
                            type: string
                        namespace:
                          description: on Kubernetes.
                          type: string
                        labels:
                          description: selects all that have them, instead of `name`.
                          type: object
                          additionalProperties:
                            type: string
                        sectionName:
                          description: only the port or inbound with this name.
                          type: string
                    default:
                      description: The action for the traffic of some clients.
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                      properties:
                        action:
                          description: '`AllowWithShadowDeny` allows, and counts what `Deny` would deny. One of: Allow, AllowWithShadowDeny,
                            Deny.'
                          type: string
              rules:
                type: array
                items:
                  description: Lists of clients.
                  type: object
                  x-kubernetes-preserve-unknown-fields: true
                  properties:
                    default:
                      description: 'Clients by identity: `deny` applies first, then `allow`; clients in no list are denied.'
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                      properties:
                        deny:
                          type: array
                          items:
                            description: The requests to which an inbound rule applies; all given conditions must hold.
                            type: object
                            x-kubernetes-preserve-unknown-fields: true
                            properties:
                              spiffeID:
                                description: Matches the identity of the client.
                                type: object
                                x-kubernetes-preserve-unknown-fields: true
                                properties:
                                  type:
                                    description: 'how it is compared. One of: Exact, Prefix.'
                                    type: string
                                  value:
                                    description: such as `spiffe://default/web`.
                                    type: string
                              sni:
                                description: Matches the server name that the client requested.
                                type: object
                                x-kubernetes-preserve-unknown-fields: true
                                properties:
                                  type:
                                    description: 'how it is compared. One of: Exact.'
                                    type: string
                                  value:
                                    description: the name.
                                    type: string
                        allowWithShadowDeny:
                          type: array
                          items:
                            description: The requests to which an inbound rule applies; all given conditions must hold.
                            type: object
                            x-kubernetes-preserve-unknown-fields: true
                            properties:
                              spiffeID:
                                description: Matches the identity of the client.
                                type: object
                                x-kubernetes-preserve-unknown-fields: true
                                properties:
                                  type:
                                    description: 'how it is compared. One of: Exact, Prefix.'
                                    type: string
                                  value:
                                    description: such as `spiffe://default/web`.
                                    type: string
                              sni:
                                description: Matches the server name that the client requested.
                                type: object
                                x-kubernetes-preserve-unknown-fields: true
                                properties:
                                  type:
                                    description: 'how it is compared. One of: Exact.'
                                    type: string
                                  value:
                                    description: the name.
                                    type: string
                        allow:
                          type: array
                          items:
                            description: The requests to which an inbound rule applies; all given conditions must hold.
                            type: object
                            x-kubernetes-preserve-unknown-fields: true
                            properties:
                              spiffeID:
                                description: Matches the identity of the client.
                                type: object
                                x-kubernetes-preserve-unknown-fields: true
                                properties:
                                  type:
                                    description: 'how it is compared. One of: Exact, Prefix.'
                                    type: string
                                  value:
                                    description: such as `spiffe://default/web`.
                                    type: string
                              sni:
                                description: Matches the server name that the client requested.
                                type: object
                                x-kubernetes-preserve-unknown-fields: true
                                properties:
                                  type:
                                    description: 'how it is compared. One of: Exact.'
                                    type: string
                                  value:
                                    description: the name.
                                    type: string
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
            description: Certificates of the trusted CAs of one trust domain.
            type: object
            x-kubernetes-preserve-unknown-fields: true
            properties:
              origin:
                description: The resource from which this one was generated.
                type: object
                x-kubernetes-preserve-unknown-fields: true
                properties:
                  kri:
                    description: its identifier.
                    type: string
              trustDomain:
                description: the part of SPIFFE IDs after `spiffe://`.
                type: string
              caBundles:
                type: array
                items:
                  type: object
                  x-kubernetes-preserve-unknown-fields: true
                  properties:
                    type:
                      description: 'the field that applies. One of: Pem.'
                      type: string
                    pem:
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                      properties:
                        value:
                          description: the certificates.
                          type: string
          status:
            description: What the control plane has observed. The condition Accepted says whether the resource is in effect.
            type: object
            x-kubernetes-preserve-unknown-fields: true
            properties:
              origin:
                description: The resource from which this one was generated.
                type: object
                x-kubernetes-preserve-unknown-fields: true
                properties:
                  kri:
                    description: its identifier.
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
            description: The address at which other zones reach this zone's services of the mesh.
            type: object
            x-kubernetes-preserve-unknown-fields: true
            properties:
              address:
                description: as other zones see them.
                type: string
              port:
                description: as other zones see them.
                type: integer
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
            description: The spec of a kind that only has a status.
            type: object
            x-kubernetes-preserve-unknown-fields: true
          status:
            description: What the control plane has observed. The condition Accepted says whether the resource is in effect.
            type: object
            x-kubernetes-preserve-unknown-fields: true
            properties:
              dataplaneProxies:
                type: object
                x-kubernetes-preserve-unknown-fields: true
                properties:
                  connected:
                    description: 'Default: 0.'
                    x-kubernetes-preserve-unknown-fields: true
                  healthy:
                    description: 'Default: 0.'
                    x-kubernetes-preserve-unknown-fields: true
                  total:
                    description: 'Default: 0.'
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
            description: A zone. While it is disabled, other zones do not receive its services.
            type: object
            x-kubernetes-preserve-unknown-fields: true
            properties:
              enabled:
                description: whether it is offered to them.
                x-kubernetes-preserve-unknown-fields: true
          status:
            description: What the control plane has observed. The condition Accepted says whether the resource is in effect.
            type: object
            x-kubernetes-preserve-unknown-fields: true
            default:
              observedGeneration: -1
