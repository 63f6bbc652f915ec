// The type of our dashboard, built from the types that Grafana publishes. In a JSON file, enums are plain strings.
import type { Dashboard, DataSourceRef, FieldConfigSource, Panel } from '@grafana/schema';
import type { Options as Stat } from '@grafana/schema/dist/esm/raw/composable/stat/panelcfg/x/StatPanelCfg_types.gen';
import type {
  FieldConfig,
  Options as TimeSeries,
} from '@grafana/schema/dist/esm/raw/composable/timeseries/panelcfg/x/TimeSeriesPanelCfg_types.gen';

type Written<T> = T extends string ? `${T}` : T extends object ? { [K in keyof T]: Written<T[K]> } : T;
type Query = { refId: string; expr: string; legendFormat?: string; datasource: DataSourceRef };
type Fields<Custom> = Omit<FieldConfigSource, 'defaults'> & {
  defaults: Omit<FieldConfigSource['defaults'], 'custom'> & { custom?: Custom };
};
type Of<Type, Options, Custom> = Omit<Panel, 'type' | 'options' | 'targets' | 'fieldConfig'> & {
  type: Type;
  options?: Partial<Options>;
  targets: Query[];
  fieldConfig: Fields<Custom>;
};
export type OurDashboard = Written<
  Omit<Dashboard, 'panels'> & {
    panels: (Of<'stat', Stat, Record<string, never>> | Of<'timeseries', TimeSeries, FieldConfig>)[];
  }
>;
