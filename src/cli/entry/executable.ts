import './embedded-files.ts';
import './bootstrap.ts';
